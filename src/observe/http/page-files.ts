import { fileURLToPath } from 'node:url'

/**
 * The directory that contains the dashboard's static files, or the files themselves in base64, keyed by name. The build
 * replaces this module with one that embeds the files (`scripts/bundle.mjs`), so that they are also available in
 * applications bundled into a single file.
 */
export const pageFiles: string | Readonly<Record<string, string>> = fileURLToPath(
  new URL('../../../dist/web/', import.meta.url),
)
