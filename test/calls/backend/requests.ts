// The HTTP layer, and the requests that the test sends to it.
import { AsyncLocalStorage } from 'node:async_hooks'
import { ApiError, Money, NotFound, OverLimit } from './domain.ts'
import type { auth, Orders } from './services.ts'

export const requestToken = new AsyncLocalStorage<string | undefined>()

async function respond(token: string | undefined, route: () => Promise<unknown>): Promise<string> {
  const response = await requestToken.run(token, route).then(Response.json, (error: unknown) => {
    if (!(error instanceof ApiError)) return new Response('internal error', { status: 500 })
    return Response.json(error instanceof OverLimit ? error.limit : error.message, { status: error.status })
  })
  return `${response.status} ${await response.text()}`
}

export async function sendRequests(users: typeof auth, orders: Orders): Promise<string[]> {
  const [ada, bob] = await Promise.all([users.login('ada', 'secret'), users.login('bob', 'secret')])
  const order = (token: string | undefined, sku: string, tip = 0n) =>
    respond(token, () => orders.place(sku, new Money(tip)))
  const quotes = async () => (await orders.quote(['tea', 'gin'])).map((it) => (it instanceof NotFound ? it.status : it))

  return [
    await respond(undefined, () => users.login('ada', 'guess')),
    await order(undefined, 'tea'),
    ...(await Promise.all([order(ada, 'tea', 20n), order(bob, 'tea')])),
    await order(ada, 'tea'),
    await order(ada, 'tea'),
    await order(bob, 'gin'),
    await order(bob, null as never),
    await respond(bob, quotes),
  ]
}
