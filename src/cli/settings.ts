// The configuration file of the commands that connect to a node. Unlike `start`, they use one only with `--config`,
// because scripts rely on them to work in any directory.
import { readFile } from 'node:fs/promises'
import { withoutUndefined } from '../base/options.ts'
import { decodeFile } from '../base/text-file.ts'
import { findConfigFile, resolveSettings } from '../config/load-config.ts'
import { findCookie } from '../erlang/peers/access.ts'
import type { CliNodeOptions, IgnoredFile } from './cli-node.ts'
import { warn } from './output.ts'

/** Returns what `--config` adds to a command's options. Without that flag, warns if a file sets another cookie. */
export async function readSettings(flags: CliNodeOptions): Promise<Partial<CliNodeOptions>> {
  const { config: file, cookie, sslDistOptfile } = flags
  if (file !== undefined) {
    const settings = await resolveSettings(withoutUndefined({ file, sslDistOptfile }), withoutUndefined({ cookie }))
    const { epmd } = settings.options
    return { settings, ...withoutUndefined({ epmdPort: flags.epmdPort ?? (epmd ? epmd.port : undefined) }) }
  }

  const ignoredFile = await readIgnoredFile().catch(() => undefined)
  if (ignoredFile === undefined) return {}
  // A flag or a variable would override the file anyway. If the cookie is unusable, the command itself reports that.
  const used = await findCookie(cookie).catch(() => undefined)
  if ((used?.source === 'file' || used?.source === 'random') && setsAnother(ignoredFile, 'cookie', [used.value])) {
    warn(flags, `ignoring the cookie in ${ignoredFile.path}: if the connection fails, pass the file with --config`)
  }
  return { ignoredFile }
}

async function readIgnoredFile(): Promise<IgnoredFile | undefined> {
  const path = findConfigFile(process.cwd(), process.env.TSUNAGI_CONFIG)
  // A `sys.config` sets neither a cookie nor a cluster.
  if (path === undefined || path.toLowerCase().endsWith('.config')) return undefined
  return { path, text: decodeFile(await readFile(path)).replace(/^\s*(?:\/\/|\/?\*).*/gm, '') }
}

/**
 * Whether a file sets an option, but quotes none of the values in use. This only searches the text, because the file
 * can be a module, and a command must not run code that it was not given.
 */
export function setsAnother({ text }: IgnoredFile, option: 'cookie' | 'cluster', used: readonly string[]): boolean {
  const isQuoted = (value: string): boolean => [...'"\'`'].some((quote) => text.includes(quote + value + quote))
  return new RegExp(String.raw`[{,]\s*["']?${option}["']?\s*[:,}]`).test(text) && !used.some(isQuoted)
}
