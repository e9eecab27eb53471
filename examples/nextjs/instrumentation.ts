export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs') {
    const { getNode } = await import('./lib/tsunagi')
    const { openCache } = await import('./lib/cache')
    const { leaveOnSignal } = await import('./lib/shutdown')
    try {
      const node = await getNode()
      if (process.env.NODE_ENV !== 'production') return
      leaveOnSignal(node)
      await openCache(node)
    } catch (error) {
      // Next.js would keep running without a node.
      console.error(error)
      process.exit(1)
    }
  }
}
