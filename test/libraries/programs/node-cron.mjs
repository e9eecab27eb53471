// Two processes schedule the same task. One of them runs it each time.
import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import cron from 'node-cron'
import { startNode } from 'tsunagi'
import { createRunCoordinator } from 'tsunagi/node-cron'

const [, program, name] = process.argv
if (name !== undefined) {
  const node = await startNode({ name: `${name}@127.0.0.1`, cookie: 'hosts', connectTo: 'a@127.0.0.1' })
  cron.setRunCoordinator(createRunCoordinator(node))
  const run = () => process.send(Math.round(Date.now() / 1000))
  if (name === 'b') await node.ready({ nodes: 1 })
  process.send('ready')
  process.once('message', () => cron.schedule('* * * * * *', run, { name: 'job', distributed: true }))
} else {
  const runs = []
  const children = []
  for (const node of ['a', 'b']) {
    const child = fork(program, [node])
    children.push(child)
    await new Promise((resolve) => child.once('message', resolve))
  }
  const enough = new Promise((resolve) => {
    for (const child of children) child.on('message', (time) => runs.push(time) === 4 && resolve())
  })
  for (const child of children) child.send('go')
  await enough
  for (const child of children) child.kill('SIGKILL')
  assert.equal(new Set(runs).size, 4, `it ran at ${runs.join(', ')}`)
  process.exit()
}
