import { readFile } from 'node:fs/promises'

/**
 * Whether a local process listens on `port` on a non-loopback address, or undefined if that cannot be determined. Reads
 * the Linux socket tables instead of connecting.
 */
export async function listensBeyondLoopback(port: number): Promise<boolean | undefined> {
  const tables = await Promise.all(
    ['/proc/net/tcp', '/proc/net/tcp6'].map((path) => readFile(path, 'latin1').catch(() => '')),
  )
  const addresses = tables.flatMap((table) => listeningAddresses(table, port))
  return addresses.length === 0 ? undefined : !addresses.every(isLoopbackHex)
}

/**
 * The addresses in one table that listen on a port, in the kernel's hexadecimal notation.
 *
 *     "  sl: " address ":" port " " remote ":" port " " state ...      state 0A = LISTEN
 *
 * An address is one or four u32 in the machine's byte order. Source: proc(5).
 */
export function listeningAddresses(table: string, port: number): string[] {
  const rows = [...table.matchAll(/^ *\d+: ([0-9A-F]+):([0-9A-F]{4}) [0-9A-F]+:[0-9A-F]{4} 0A /gm)]
  return rows.flatMap(([, address = '', hexPort = '']) => (Number.parseInt(hexPort, 16) === port ? [address] : []))
}

/** Matches 127.0.0.0/8, ::1 and ::ffff:127.0.0.0/104 in either byte order. */
function isLoopbackHex(address: string): boolean {
  const head = address.slice(0, -8)
  const last = address.slice(-8)
  const isIPv4 = head === '' || /^0{16}(0000FFFF|FFFF0000)$/.test(head)
  if (isIPv4) return last.startsWith('7F') || last.endsWith('7F')
  return /^0{24}$/.test(head) && (last === '01000000' || last === '00000001')
}
