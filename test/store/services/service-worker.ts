// A process that can run the `count` service: node --import tsx service-worker.ts NAME COOKIE EPMD_PORT NODE...
import { startNode } from '../../../src/index.ts'

const [name = '', cookie = '', port = '', ...connectTo] = process.argv.slice(2)
const node = await startNode({ name, cookie, epmd: { port: Number(port) }, connectTo })
const store = node.store()
await store.ready()
store.service('count', (state) => ({
  handleCall(by) {
    const sum = (state.get<number>('sum') ?? 0) + (by as number)
    state.set('sum', sum)
    return sum
  },
}))
process.stdout.write('ready\n')
