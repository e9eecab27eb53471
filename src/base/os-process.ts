import { createHash, randomUUID } from 'node:crypto'
import { readFileSync, readlinkSync } from 'node:fs'
import { hostname, networkInterfaces } from 'node:os'
import { basename, dirname, extname } from 'node:path'

/** Prefix of the link feature whose value is the node's {@link processIdentity}. */
export const PROCESS_FEATURE = 'process:'

/** Prefix of the link feature whose value is the node's {@link workerThreadId}, if it has one. */
export const THREAD_FEATURE = 'thread:'

/** The kernel's flag for a thread that will run no more code. */
const PF_EXITING = 0x4

let identity: string | undefined
let fingerprint: string | undefined

/** Describes this process, so that a peer on the same system can check whether it is still running. */
export function processIdentity(): string {
  identity ??= `${digest(`${hostname()} ${systemId()}`)}:${process.pid}:${startTime(process.pid) ?? ''}`
  return identity
}

/** Equal for the processes of one user on one system, which can see each other's files and exits. */
export function userId(): string {
  return digest(`${hostname()} ${systemId()} ${process.getuid?.()}`)
}

/** Equal for the processes on one machine, even in different containers. On Linux, it identifies the current boot. */
export function machineId(): string {
  return digest(systemId().split(' ')[0] as string).slice(0, 16)
}

function digest(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 32)
}

/** Returns `api` for `api.js`, `api/index.js` and `api/dist/main.js`. */
export function programName(): string {
  const [, started = ''] = process.argv
  // pm2 runs its own wrapper script, which then loads the application.
  let path = /ProcessContainer\w*\.js$/.test(started) ? (process.env.pm_exec_path ?? started) : started
  let name = basename(path, extname(path))
  while (/^(?:index|main|server|dist|build|src|bin|lib|)$/.test(name) && dirname(path) !== path) {
    path = dirname(path)
    name = basename(path)
  }
  return name.replace(/[^\w-]/g, '') || 'node'
}

/** The state of the process with a {@link processIdentity}. Undefined if it belongs to another machine or container. */
export function processState(other: string): 'running' | 'exited' | undefined {
  const [, system, pid, started] = /^(\w+):([1-9]\d{0,8}):(\d*)$/.exec(other) ?? []
  if (system === undefined || !processIdentity().startsWith(`${system}:`)) return undefined
  // If a permission model hides /proc, two containers with the same host name look like one system.
  if (process.platform === 'linux' && started === '') return undefined

  try {
    process.kill(Number(pid), 0)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ESRCH') return 'exited'
  }

  // A zombie runs no more code, and a different start time means that the pid was reused.
  const fields = statFields(Number(pid))
  return fields !== undefined && (fields[0] === 'Z' || fields[19] !== started) ? 'exited' : 'running'
}

/**
 * Whether a process that this one has never seen running has certainly exited. If /proc hides the boot or the pid
 * namespace, a live process in another namespace would look like one that is gone.
 *
 * @param thread a {@link workerThreadId}, whose exit also counts if it ran in this process. /proc may hide other threads.
 */
export function hasCertainlyExited(other: string, thread?: number): boolean {
  if (process.platform === 'linux' && !systemId().includes(' pid:')) return false
  if (thread !== undefined && other === processIdentity()) return hasThreadExited(process.pid, thread)
  return processState(other) === 'exited'
}

/** When a process was started, in the system's own unit. Linux only. */
export function startTime(pid: number): string | undefined {
  return statFields(pid)?.[19]
}

/** The kernel's id of this thread. Undefined on the main thread, and on systems other than Linux. */
export function workerThreadId(): number | undefined {
  try {
    const [pid, thread] = readlinkSync('/proc/thread-self').split('/task/').map(Number)
    // The pids differ if /proc belongs to another pid namespace.
    return pid === process.pid && thread !== pid ? thread : undefined
  } catch {
    return undefined
  }
}

/** Whether a thread has certainly exited. Its process must be visible in /proc. */
export function hasThreadExited(pid: number, thread: number): boolean {
  try {
    // A thread stays listed for a moment after it has been joined.
    const flags = parseStat(readFileSync(`/proc/${pid}/task/${thread}/stat`, 'utf8'))[6]
    return (Number(flags) & PF_EXITING) !== 0
  } catch (error) {
    // Other errors, such as EMFILE, say nothing about the thread.
    const { code } = error as NodeJS.ErrnoException
    return code === 'ENOENT' || code === 'ESRCH'
  }
}

/** Equal only in processes that see the same pids. On Linux, it identifies the current boot and the pid namespace. */
export function systemId(): string {
  const boot = readIfPresent('/proc/sys/kernel/random/boot_id')?.trim()
  if (boot === undefined) {
    fingerprint ??= networkFingerprint()
    return fingerprint
  }
  try {
    return `${boot} ${readlinkSync('/proc/self/ns/pid')}`
  } catch {
    return boot
  }
}

/**
 * Tells apart machines that have the same host name. If the network changes, earlier processes count as remote, which
 * only delays the takeover of their locks.
 */
function networkFingerprint(): string {
  try {
    const all = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
    // Temporary IPv6 addresses change daily.
    const parts = new Set(all.map(({ address, family, mac }) => (family === 'IPv4' ? `${mac} ${address}` : mac)))
    return createHash('sha256')
      .update([...parts].sort().join())
      .digest('hex')
  } catch {
    return randomUUID()
  }
}

function statFields(pid: number): string[] | undefined {
  const stat = readIfPresent(`/proc/${pid}/stat`)
  return stat === undefined ? undefined : parseStat(stat)
}

/** The fields of `/proc/PID/stat` from the third on, see proc(5). The second can contain spaces and parentheses. */
function parseStat(stat: string): string[] {
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ')
}

function readIfPresent(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return undefined
  }
}
