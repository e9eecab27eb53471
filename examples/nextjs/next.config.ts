import type { NextConfig } from 'next'
import { withSharedCache } from 'tsunagi/next'

export default withSharedCache<NextConfig>({
  // Only 'use cache' needs these two.
  cacheComponents: true,
  partialPrefetching: true,
})
