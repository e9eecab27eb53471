import { constants } from 'node:fs'
import { access, readFile, stat, statfs } from 'node:fs/promises'
import { freemem, totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import { platform } from 'node:process'
import { heapLimitBytes, heapUsedBytes } from '../../base/heap.ts'
import type { supplyFields } from '../schema/report.ts'
import type { Fields } from '../schema/shape.ts'

/** The usage and limit of a resource (heap, memory or disk), in bytes. */
export type ResourceUsage = Fields<typeof supplyFields>

/** Reads the memory usage and limits of this process. It needs only a few cheap system calls and never blocks. */
export async function readMemory(): Promise<ResourceUsage[]> {
  const found: ResourceUsage[] = [{ kind: 'heap', path: '', used: heapUsedBytes(), limit: heapLimitBytes() }]
  // Other platforms report the file cache as used memory, so free memory would always look low.
  if (platform === 'linux' || platform === 'win32') {
    const limit = totalmem()
    found.push({ kind: 'machine', path: '', used: limit - freemem(), limit })
  }

  if (platform === 'linux') {
    group ??= findControlGroup('/sys/fs/cgroup', '/proc/self/cgroup')
    const used = await (await group)?.()
    if (used !== undefined) found.push({ kind: 'container', path: '', ...used })
  }

  return found
}

type CgroupReader = () => Promise<{ readonly used: number; readonly limit: number } | undefined>
let group: Promise<CgroupReader | undefined> | undefined

/** The file names in cgroup v2 and v1. Source: docs.kernel.org/admin-guide/cgroup-v2, cgroup-v1/memory */
const CGROUP_VERSIONS = [
  { line: /^0::(.*)$/m, root: '', limit: 'memory.max', used: 'memory.current', file: 'file', shared: 'shmem' },
  {
    line: /^\d+:(?:[^:]*,)?memory(?:,[^:]*)?:(.*)$/m,
    root: 'memory',
    limit: 'memory.limit_in_bytes',
    used: 'memory.usage_in_bytes',
    file: 'total_cache',
    shared: 'total_shmem',
  },
] as const

/** Finds the cgroup that limits this process's memory: its own cgroup or the nearest ancestor that has a limit. */
export async function findControlGroup(root: string, self: string): Promise<CgroupReader | undefined> {
  const groups = await readTextOrEmpty(self)
  for (const { file, limit, line, root: subdirectory, shared, used } of CGROUP_VERSIONS) {
    const path = line.exec(groups)?.[1]
    if (path === undefined) continue

    const top = join(root, subdirectory)
    // A container sees its own cgroup at the root, although the path often still refers to the host's hierarchy.
    for (let group = join(top, path); ; group = dirname(group)) {
      const limitBytes = Number.parseInt(await readTextOrEmpty(join(group, limit)), 10)
      // cgroup v1 represents "no limit" as a huge number.
      if (limitBytes > 0 && limitBytes < 2 ** 60) {
        return async () => {
          const [all, details] = await Promise.all([
            readTextOrEmpty(join(group, used)),
            readTextOrEmpty(join(group, 'memory.stat')),
          ])
          const count = (name: string): number => Number(new RegExp(`^${name} (\\d+)$`, 'm').exec(details)?.[1] ?? 0)
          // Exclude the page cache, which the kernel can reclaim.
          const bytes = Number.parseInt(all, 10) - count(file) + count(shared)
          return Number.isNaN(bytes) ? undefined : { used: Math.max(0, bytes), limit: limitBytes }
        }
      }

      if (group === top || group === dirname(group)) break
    }
  }

  return undefined
}

async function readTextOrEmpty(path: string): Promise<string> {
  return await readFile(path, 'utf8').catch(() => '')
}

/** Caches the mount point of each path; null if the path is not writable. */
const mounts = new Map<string, Promise<{ readonly path: string; readonly device: number } | null>>()
const MAX_MOUNTS = 100

/** Reads the usage of the disks that contain these paths. Each disk is reported once. */
export async function readDisks(paths: readonly string[]): Promise<ResourceUsage[]> {
  const found = new Map<number, ResourceUsage>()
  for (const path of paths) {
    let mount = mounts.get(path)
    if (mount === undefined) {
      mount = findMount(path)
      if (mounts.size < MAX_MOUNTS) mounts.set(path, mount)
    }

    const disk = await mount
    if (disk === null || found.has(disk.device)) continue

    const sizes = await statfs(path).catch(() => undefined)
    if (sizes === undefined || sizes.blocks === 0) continue

    // Like `df`, treat blocks reserved for the superuser as neither used nor free.
    const limit = (sizes.blocks - sizes.bfree + sizes.bavail) * sizes.bsize
    found.set(disk.device, { kind: 'disk', path: disk.path, used: limit - sizes.bavail * sizes.bsize, limit })
  }

  return [...found.values()]
}

async function findMount(path: string): Promise<{ path: string; device: number } | null> {
  try {
    // Skip read-only file systems, such as images, which always look full.
    await access(path, constants.W_OK)
    const { dev: device } = await stat(path)
    let top = path
    while (dirname(top) !== top && (await stat(dirname(top))).dev === device) top = dirname(top)
    return { path: top, device }
  } catch {
    mounts.delete(path)
    return null
  }
}
