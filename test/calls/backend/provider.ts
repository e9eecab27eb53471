// The entry point of the bundle with the services. Its argument holds the node's options.
import { currentCall, startNode } from '../../../src/index.ts'
import { types } from './domain.ts'
import { auth, authenticate, createLedger, createOrders, type Ledger } from './services.ts'

const node = await startNode({ ...JSON.parse(process.argv[2] as string), types })
const ledger = createLedger(() => currentCall().meta.tenant as string)
const orders = createOrders(node.proxy<Ledger>('ledger'))

node.expose({ auth })
node.expose(
  { ledger, orders },
  {
    context: true,
    intercept(call, next) {
      call.meta.tenant = authenticate(call.meta.token)
      return next()
    },
  },
)
process.stdout.write('ready\n')
