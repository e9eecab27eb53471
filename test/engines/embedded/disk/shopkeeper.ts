// A process that keeps a store on disk under a separate host name, and runs the commands it reads: `put KEY` or `get
// KEY`.
// `node --import tsx shopkeeper.ts HOST DIRECTORY [member]`
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { createInterface } from 'node:readline'

const [host = '', directory = '', role] = process.argv.slice(2)
os.hostname = () => host
syncBuiltinESMExports()
const { startNode } = await import('../../../../src/index.ts')

const node = await startNode({ name: `keeper-${process.pid}@127.0.0.1`, cookie: 'shop' })
const store = node.store({ name: 'store', directory, ...(role === 'member' ? { members: [node.name] } : {}) })
await store.ready()
process.stdout.write('ready\n')
for await (const line of createInterface(process.stdin)) {
  const [verb, key = ''] = line.split(' ')
  const done = verb === 'put' ? store.put(key, host).then(() => 'written') : store.get(key)
  done.then(
    (result) => process.stdout.write(`${key}: ${result}\n`),
    (error: Error) => process.stdout.write(`${key}: ${error.message}\n`),
  )
}
