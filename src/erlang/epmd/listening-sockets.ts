import { readdir, readFile, readlink } from 'node:fs/promises'

/** A listening socket on this machine. */
export interface ListeningSocket {
  /** Its local address, in the kernel's hexadecimal notation. */
  readonly address: string
  /** Identifies the socket among the files that a process has open. */
  readonly inode: string
}

/**
 * Whether a local process listens on `port` on a non-loopback address, or undefined if that cannot be determined. Reads
 * the Linux socket tables instead of connecting.
 */
export async function listensBeyondLoopback(port: number): Promise<boolean | undefined> {
  const sockets = await readListeningSockets(port)
  return sockets.length === 0 ? undefined : sockets.some(({ address }) => !isLoopbackHex(address))
}

/**
 * Returns the ID of the process listening on `port`, or undefined if it is not visible, as with another user's process.
 */
export async function listeningProcess(port: number): Promise<number | undefined> {
  const [pid] = await listeningProcesses(port)
  return pid
}

/** Returns the IDs of all visible processes listening on a port from `first` to `last`. */
export async function listeningProcesses(first: number, last = first): Promise<number[]> {
  const files = new Set((await readListeningSockets(first, last)).map(({ inode }) => `socket:[${inode}]`))
  if (files.size === 0) return []

  const found: number[] = []
  for (const pid of (await readdir('/proc').catch(() => [])).filter((name) => /^\d+$/.test(name))) {
    const open = await readdir(`/proc/${pid}/fd`).catch(() => [])
    const targets = await Promise.all(open.map((file) => readlink(`/proc/${pid}/fd/${file}`).catch(() => '')))
    if (targets.some((target) => files.has(target))) found.push(Number(pid))
  }
  return found
}

async function readListeningSockets(first: number, last = first): Promise<ListeningSocket[]> {
  const tables = await Promise.all(
    ['/proc/net/tcp', '/proc/net/tcp6'].map((path) => readFile(path, 'latin1').catch(() => '')),
  )
  return tables.flatMap((table) => listeningSockets(table, first, last))
}

/**
 * The sockets in one table that listen on a port from `first` to `last`.
 *
 *     "  sl: " address ":" port " " remote ":" port " " state ...      state 0A = LISTEN, tenth column = inode
 *
 * An address is one or four u32 in the machine's byte order. Source: proc(5).
 */
export function listeningSockets(table: string, first: number, last = first): ListeningSocket[] {
  const found: ListeningSocket[] = []
  const listening = /^ *\d+: ([0-9A-F]+):([0-9A-F]{4}) [0-9A-F]+:[0-9A-F]{4} 0A \S+ \S+ +\S+ +\d+ +\d+ +(\d+) /gm
  for (const [, address = '', hexPort = '', inode = ''] of table.matchAll(listening)) {
    const port = Number.parseInt(hexPort, 16)
    if (port >= first && port <= last) found.push({ address, inode })
  }
  return found
}

/** Matches 127.0.0.0/8, ::1 and ::ffff:127.0.0.0/104 in either byte order. */
function isLoopbackHex(address: string): boolean {
  const head = address.slice(0, -8)
  const last = address.slice(-8)
  const isIPv4 = head === '' || /^0{16}(0000FFFF|FFFF0000)$/.test(head)
  if (isIPv4) return last.startsWith('7F') || last.endsWith('7F')
  return /^0{24}$/.test(head) && (last === '01000000' || last === '00000001')
}
