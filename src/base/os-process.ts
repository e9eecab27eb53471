import { createHash } from 'node:crypto'
import { readFileSync, readlinkSync } from 'node:fs'
import { hostname } from 'node:os'

/** Prefix of the link feature whose value is the node's {@link processIdentity}. */
export const PROCESS_FEATURE = 'process:'

let identity: string | undefined

/** Describes this process, so that a peer on the same system can check whether it is still running. */
export function processIdentity(): string {
  if (identity === undefined) {
    const system = createHash('sha256').update(`${hostname()} ${systemId()}`).digest('hex').slice(0, 32)
    identity = `${system}:${process.pid}:${startTime(process.pid) ?? ''}`
  }
  return identity
}

/** The state of the process with a {@link processIdentity}. Undefined if it belongs to another machine or container. */
export function processState(other: string): 'running' | 'exited' | undefined {
  const [, system, pid, started] = /^(\w+):([1-9]\d{0,8}):(\d*)$/.exec(other) ?? []
  if (system === undefined || !processIdentity().startsWith(`${system}:`)) return undefined

  try {
    process.kill(Number(pid), 0)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ESRCH') return 'exited'
  }

  // A zombie runs no more code, and a different start time means that the pid was reused.
  const fields = statFields(Number(pid))
  return fields !== undefined && (fields[0] === 'Z' || fields[19] !== started) ? 'exited' : 'running'
}

/** When a process was started, in the system's own unit. Linux only. */
export function startTime(pid: number): string | undefined {
  return statFields(pid)?.[19]
}

/** Identifies the host's current boot and the pid namespace. Linux only. */
export function systemId(): string | undefined {
  const boot = readIfPresent('/proc/sys/kernel/random/boot_id')?.trim()
  if (boot === undefined) return undefined
  try {
    return `${boot} ${readlinkSync('/proc/self/ns/pid')}`
  } catch {
    return boot
  }
}

/** The fields of `/proc/PID/stat` from the third on, see proc(5). The second can contain spaces and parentheses. */
function statFields(pid: number): string[] | undefined {
  const stat = readIfPresent(`/proc/${pid}/stat`)
  return stat?.slice(stat.lastIndexOf(')') + 2).split(' ')
}

function readIfPresent(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return undefined
  }
}
