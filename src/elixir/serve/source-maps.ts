import { readFileSync } from 'node:fs'
import { SourceMap } from 'node:module'
import { fileURLToPath, pathToFileURL } from 'node:url'

interface SourceFile {
  readonly map: SourceMap
  /** The base URL for the source paths in the map. */
  readonly url: string
}

/** Source maps are loaded on demand, because Node.js's built-in support would load them for every module. */
const files = new Map<string, SourceFile | undefined>()

/** Maps a stack frame to its original source location. Returns the frame unchanged if no source map covers it. */
export function mapStackFrame(frame: string): string {
  const [, before = '', file = '', line, column, after = ''] =
    /^(.*?)((?:file:\/\/)?\/[^()]*):(\d+):(\d+)(\)?)$/.exec(frame) ?? []
  if (file === '') return frame
  if (!files.has(file)) files.set(file, open(file))
  const source = files.get(file)
  const entry = source?.map.findEntry(Number(line) - 1, Number(column) - 1)
  if (source === undefined || entry === undefined || !('originalSource' in entry)) return frame
  return `${before}${resolveSourcePath(entry.originalSource, source.url)}:${entry.originalLine + 1}:${entry.originalColumn + 1}${after}`
}

function resolveSourcePath(name: string, from: string): string {
  const url = URL.canParse(name, from) ? new URL(name, from) : undefined
  return url?.protocol === 'file:' ? fileURLToPath(url) : name
}

function open(file: string): SourceFile | undefined {
  try {
    const url = file.startsWith('file:') ? file : pathToFileURL(file).href
    const found = Array.from(readFileSync(new URL(url), 'utf8').matchAll(/^\/\/[#@] sourceMappingURL=(\S+)/gm)).at(-1)
    if (found === undefined) return undefined
    const map = new URL(found[1] as string, url)
    const text = map.protocol === 'data:' ? readData(map.pathname) : readFileSync(map, 'utf8')
    return { map: new SourceMap(JSON.parse(text)), url: map.protocol === 'data:' ? url : map.href }
  } catch {
    // The stack trace is still useful without a source map.
    return undefined
  }
}

function readData(path: string): string {
  const [type = '', data = ''] = path.split(/,(.*)/s)
  return type.endsWith(';base64') ? Buffer.from(data, 'base64').toString() : decodeURIComponent(data)
}
