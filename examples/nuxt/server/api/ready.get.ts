export default defineEventHandler(async () => {
  const node = await getNode()
  return new Response(null, { status: node.isReady() ? 200 : 503 })
})
