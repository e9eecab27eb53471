export default defineEventHandler(async (event) => {
  const { user, sku } = await readBody(event)
  const node = await getNode()
  try {
    const price = await node.proxy<typeof pricing>('pricing').quote(sku)
    const cart = await node.actor<Cart>('Cart', user).add(sku)
    const sold = await node.store().increment(`sold:${sku}`)
    return { ...cart, price: price.format(), sold }
  } catch (error) {
    if (!(error instanceof UnknownSku)) throw error
    setResponseStatus(event, 404)
    return { error: error.message }
  }
})
