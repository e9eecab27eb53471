// Features of Linux that macOS and Windows lack. They are detected rather than inferred from `process.platform`, because a
// sandbox can lack them too, and macOS can be given a second loopback address.
import { existsSync } from 'node:fs'
import { createServer } from 'node:net'
import { describeNeeding } from './tools.ts'

/** Whether `/proc` describes this machine's processes and sockets. Under Wine, it describes the Linux host instead. */
export const hasProc = process.platform === 'linux' && existsSync('/proc/net/tcp')

const hasSecondLoopback = await new Promise<boolean>((resolve) => {
  const server = createServer().on('error', () => resolve(false))
  server.listen(0, '127.0.0.2', () => server.close(() => resolve(true)))
})

export function describeWithProc(body: () => void): void {
  describeNeeding('on Linux', hasProc ? [] : ['/proc'], body)
}

export function describeWithSecondLoopback(body: () => void): void {
  describeNeeding('with a second loopback address', hasSecondLoopback ? [] : ['127.0.0.2'], body)
}
