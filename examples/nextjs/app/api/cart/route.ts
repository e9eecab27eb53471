import type { Cart, pricing } from '@/lib/shop'
import { getNode } from '@/lib/tsunagi'
import { UnknownSku } from '@/lib/types'

export async function POST(request: Request) {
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
