import type { Cart, pricing } from '../../../lib/server/shop.ts'
import { getNode } from '../../../lib/server/tsunagi.ts'
import { UnknownSku } from '../../../lib/server/types.ts'
import type { RequestEvent } from './$types'

export async function POST({ request }: RequestEvent) {
  const { user, sku } = await request.json()
  const node = await getNode()
  try {
    const price = await node.proxy<typeof pricing>('pricing').quote(sku)
    const cart = await node.actor<Cart>('Cart', user).add(sku)
    const sold = await node.store().increment(`sold:${sku}`)
    return Response.json({ ...cart, price: price.format(), sold })
  } catch (error) {
    if (!(error instanceof UnknownSku)) throw error
    return Response.json({ error: error.message }, { status: 404 })
  }
}
