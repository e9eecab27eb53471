// An email queue with two workers. One is killed in the middle of a job, and the other retries that job.
//
//   npm install bullmq && node examples/bullmq/start.mjs
import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { Queue } from 'bullmq'
import { startNode } from 'tsunagi'
import { createTsunagiBackend } from 'tsunagi/bullmq'

const people = ['ada', 'alan', 'barbara', 'donald', 'edsger', 'grace', 'joe', 'leslie', 'radia', 'robert']
const node = await startNode({ cluster: 'emails', stores: 'memory:' })
const emails = new Queue('emails', { connection: node }, createTsunagiBackend)
await emails.addBulk(people.map((to) => ({ name: 'email', data: { to } })))

const program = fileURLToPath(new URL('worker.mjs', import.meta.url))
const sent = new Set()
const workers = ['ann', 'bob'].map((name) => {
  const child = spawn(process.execPath, [program, name], { stdio: ['ignore', 'pipe', 'inherit'] })
  createInterface({ input: child.stdout }).on('line', (line) => {
    console.log(line)
    const to = line.split(' ').at(-1)
    if (line.includes(' sent ')) sent.add(to)
    else if (name === 'ann' && sent.size >= 3 && !child.killed) {
      console.log('killing ann')
      child.kill('SIGKILL')
    }
    if (sent.size === people.length) void stop()
  })
  return child
})

async function stop() {
  for (const worker of workers) worker.kill()
  await emails.close()
  await node.leave()
}
process.once('SIGINT', stop)
process.once('SIGTERM', stop)
process.once('exit', () => console.log(`${sent.size} of ${people.length} emails were sent`))
