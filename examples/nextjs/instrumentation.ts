export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs') {
    const { openCache } = await import('tsunagi/next')
    const { getNode } = await import('./lib/tsunagi')
    const { leaveOnSignal } = await import('./lib/shutdown')
    const node = await getNode().catch((error) => {
      // Next.js would keep running without a node.
      console.error(error)
      process.exit(1)
    })
    if (process.env.NODE_ENV === 'production') leaveOnSignal(node)
    await openCache(node)
  }
}
