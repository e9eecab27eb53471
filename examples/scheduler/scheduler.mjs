// A scheduler that runs in one of several processes. If that process dies, another one continues.
//
//   node examples/scheduler/scheduler.mjs one
import { setTimeout } from 'node:timers/promises'
import { startNode } from 'tsunagi'

const names = ['one@127.0.0.1', 'two@127.0.0.1', 'three@127.0.0.1']
const name = `${process.argv[2]}@127.0.0.1`
// Without `memory:`, the next start would continue the count.
const node = await startNode({ name, cookie: 'hello', connectTo: names, stores: 'memory:' })
const store = node.store()
await store.ready({ nodes: 1, timeout: 60_000 })

store.singleton('scheduler', async ({ fence, signal }) => {
  for (;;) {
    const run = store.peek('next') ?? 1
    console.log(`${node.name}: run ${run}`) // Stands for work.
    // Refused if this process was frozen, and another one has taken over.
    await store.put('next', run + 1, { fence })
    await setTimeout(100, undefined, { signal })
  }
})

process.once('SIGINT', () => node.leave())
process.once('SIGTERM', () => node.leave())
