import { readFileSync } from 'node:fs'

const manifest = readFileSync(new URL('../../package.json', import.meta.url), 'utf8')

/** The Tsunagi version. The build replaces this module with a constant (see `scripts/bundle.mjs`). */
export const version: string = (JSON.parse(manifest) as { version: string }).version
