import { randomUUID } from 'node:crypto'
import { resolve } from 'node:path'
import type { NextConfig } from 'next'

const sharedCache: NextConfig = {
  cacheHandler: resolve('cache/pages.mjs'),
  cacheHandlers: { default: resolve('cache/use-cache.mjs') },
  // The build compiles this value into `lib/cache.ts`.
  env: { BUILD_KEY: randomUUID() },
}

export default {
  serverExternalPackages: ['tsunagi'],
  // Only 'use cache' needs these two.
  cacheComponents: true,
  partialPrefetching: true,
  ...(process.env.NODE_ENV === 'production' && sharedCache),
} satisfies NextConfig
