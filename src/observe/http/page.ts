import { readdir, readFile } from 'node:fs/promises'
import { extname, join, relative, sep } from 'node:path'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import { pageFiles } from './page-files.ts'

const compress = promisify(gzip)

/** A static file of the dashboard. */
export interface Asset {
  readonly type: string
  /** Whether its name contains a hash of its content, so that browsers can cache it forever. */
  readonly hashed: boolean
  readonly plain: Uint8Array<ArrayBuffer>
  readonly gzip: Uint8Array<ArrayBuffer>
}

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css; charset=utf-8',
  '.html': 'text/html; charset=utf-8',
  '.ico': 'image/x-icon',
  '.js': 'text/javascript; charset=utf-8',
  '.json': 'application/json; charset=utf-8',
  '.png': 'image/png',
  '.svg': 'image/svg+xml',
  '.txt': 'text/plain; charset=utf-8',
  '.webmanifest': 'application/manifest+json; charset=utf-8',
  '.woff2': 'font/woff2',
}

/**
 * Loads the files of the page into memory, by path (`/index.html`). Requests never reach the file system, so no path
 * can escape from the page's folder. Returns undefined if the page has not been built.
 *
 * @param from a folder, or files in base64 by name
 */
export async function loadPage(from = pageFiles): Promise<ReadonlyMap<string, Asset> | undefined> {
  const files = typeof from === 'string' ? await readFolder(from) : new Map(Object.entries(from).map(decode))
  if (!files.has('index.html')) return undefined
  const assets = Array.from(files)
    .filter(([name]) => CONTENT_TYPES[extname(name)] !== undefined)
    .map(async ([name, plain]): Promise<[string, Asset]> => {
      const type = CONTENT_TYPES[extname(name)] as string
      const gzip = new Uint8Array(await compress(plain, { level: 9 }))
      return [`/${name}`, { type, hashed: name.startsWith('assets/'), plain, gzip }]
    })
  return new Map(await Promise.all(assets))
}

function decode([name, base64]: [string, string]): [string, Uint8Array<ArrayBuffer>] {
  return [name, new Uint8Array(Buffer.from(base64, 'base64'))]
}

async function readFolder(folder: string): Promise<Map<string, Uint8Array<ArrayBuffer>>> {
  const entries = await readdir(folder, { recursive: true, withFileTypes: true }).catch(() => [])
  const paths = entries.filter((it) => it.isFile()).map((it) => join(it.parentPath, it.name))
  const nameOf = (path: string): string => relative(folder, path).split(sep).join('/')
  return new Map(await Promise.all(paths.map(async (it) => [nameOf(it), new Uint8Array(await readFile(it))] as const)))
}

/** Responds with the file, compressed if the browser accepts that. */
export function serveAsset(asset: Asset, acceptEncoding: string | undefined): Response {
  const headers: Record<string, string> = {
    'content-type': asset.type,
    'cache-control': asset.hashed ? 'private, max-age=31536000, immutable' : 'no-cache',
    vary: 'accept-encoding',
  }
  if (!acceptsGzip(acceptEncoding)) return new Response(asset.plain, { headers })
  return new Response(asset.gzip, { headers: { ...headers, 'content-encoding': 'gzip' } })
}

function acceptsGzip(header = ''): boolean {
  return header.split(',').some((part) => {
    const [name = '', ...parameters] = part.split(';').map((it) => it.trim().toLowerCase())
    return name === 'gzip' && !parameters.some((it) => /^q=0(?:\.0*)?$/.test(it))
  })
}
