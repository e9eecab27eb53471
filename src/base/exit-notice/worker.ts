/** Entry point of the worker thread that `send.ts` starts. */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { workerData } from 'node:worker_threads'
import type { ExitNotice, ExitNoticeJob } from './send.ts'

function open({ host, port, tls }: ExitNotice): Socket {
  if (tls === undefined) return connect({ host, port })
  const { connect: connectTls, checkServerIdentity } = process.getBuiltinModule('node:tls')
  const { options, checkedName: name } = tls
  return connectTls({
    ...options,
    host,
    port,
    checkServerIdentity: (_, certificate) => (name === undefined ? undefined : checkServerIdentity(name, certificate)),
  })
}

/** The peer closes the connection once it has the notice. */
async function send(notice: ExitNotice): Promise<void> {
  const socket = open(notice).resume()
  socket.write(notice.frame)
  await once(socket, 'close')
}

const { notices, done } = workerData as ExitNoticeJob
void Promise.allSettled(notices.map(send)).then(() => {
  Atomics.store(done, 0, 1)
  Atomics.notify(done, 0)
})
