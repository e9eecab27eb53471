import { createRequire } from 'node:module'

/**
 * The options of `startNode` that keep a build's stores in memory, unless they have a `directory`. They would otherwise
 * be in the user's state directory. Memory is the default in 1.x, which rejects the URL.
 *
 * @param {string | URL} entry the path or URL of the build's `dist/index.js`
 * @returns {{ stores?: string }}
 */
export function inMemory(entry) {
  const { version } = createRequire(entry)('../package.json')
  return version.startsWith('1.') ? {} : { stores: 'memory:' }
}
