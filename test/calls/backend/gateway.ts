// The entry point of the bundle with the HTTP layer. Its argument holds the node's options.
import { startNode } from '../../../src/index.ts'
import { types } from './domain.ts'
import { requestToken, sendRequests } from './requests.ts'
import type { auth, Orders } from './services.ts'

const node = await startNode({ ...JSON.parse(process.argv[2] as string), types })
const timeout = Number.POSITIVE_INFINITY
const orders = node.proxy<Orders>('orders', {
  timeout,
  intercept(call, next) {
    call.meta.token = requestToken.getStore()
    return next()
  },
})

const responses = await sendRequests(node.proxy<typeof auth>('auth', { timeout }), orders)
process.stdout.write(`${JSON.stringify(responses)}\n`)
await node.close()
