import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { ConditionStartTimes } from '../../../src/observe/report/condition-start-times.ts'
import { FlapDetector } from '../../../src/observe/report/flap-detector.ts'
import { findControlGroup, readDisks, readMemory } from '../../../src/observe/report/resource-usage.ts'
import { ExhaustionForecast } from '../../../src/observe/report/vitals.ts'

describe('a node that keeps disconnecting', () => {
  const node = 'shop@h'

  it('is noticed when ten times as many nodes flap as are tracked', () => {
    const relapses = new FlapDetector()
    const nodes = Array.from({ length: 2000 }, (_, i) => `shop-${i}@h`)
    for (const round of [0, 1, 2, 3]) {
      for (const name of nodes) relapses.up(name, 1, round * 4000)
      for (const name of nodes) relapses.down(name, false, undefined, round * 4000 + 3000)
    }
    expect(relapses.current(16_000).length).toBeGreaterThanOrEqual(100)
  })

  it('is in a crash loop if a new process has its name each time', () => {
    const relapses = new FlapDetector()
    for (const start of [0, 1, 2, 3]) {
      relapses.up(node, start, start * 4000)
      relapses.down(node, false, undefined, start * 4000 + 3000)
    }
    relapses.up(node, 4, 16_000)
    const crashes = { times: 4, firstAt: 3000, lastAt: 15_000, until: 25_000 }
    expect(relapses.current(20_000)).toEqual([{ kind: 'restarts', subject: node, node, ...crashes }])
    expect(relapses.current(25_000)).toEqual([])
  })

  it('has a flapping connection if it is the same process', () => {
    const relapses = new FlapDetector()
    for (const time of [0, 1, 2, 3]) {
      relapses.up(node, 1, time * 4000)
      relapses.down(node, false, undefined, time * 4000 + 3000)
    }
    expect(relapses.current(16_000)).toMatchObject([{ kind: 'flaps', subject: node, times: 3 }])
  })

  it('is identified by its application if each process has a new name', () => {
    const relapses = new FlapDetector()
    for (const start of [0, 1, 2]) {
      relapses.up(`shop-${start}@h`, start, start * 4000)
      const process = { program: 'shop', startedAt: start * 4000 }
      relapses.down(`shop-${start}@h`, false, process, start * 4000 + 3000)
    }
    expect(relapses.current(12_000)).toMatchObject([{ kind: 'restarts', subject: 'shop', node: 'shop-2@h', times: 3 }])
  })

  it('is not a problem if it shuts down gracefully, as in a deploy', () => {
    const relapses = new FlapDetector()
    for (const start of [0, 1, 2, 3]) {
      relapses.up(node, start, start * 4000)
      relapses.down(node, true, undefined, start * 4000 + 3000)
    }
    expect(relapses.current(16_000)).toEqual([])
  })

  it('is not reported when eight processes are killed at the same time', () => {
    const relapses = new FlapDetector()
    const names = Array.from({ length: 8 }, (_, i) => `shop-${i}@h`)
    for (const [i, name] of names.entries()) relapses.up(name, i, i)
    for (const [i, name] of names.entries()) {
      relapses.down(name, false, { program: 'shop', startedAt: i }, 100_000 + i)
    }
    expect(relapses.current(100_010)).toEqual([])
  })
})

describe('memory that fills up', () => {
  /** Samples the usage every five seconds. */
  const fill = (used: (second: number) => number, seconds: number): ExhaustionForecast => {
    const filling = new ExhaustionForecast()
    for (let second = 0; second <= seconds; second += 5)
      filling.add(second * 1000, used(second), 100, used(second) > 90)
    return filling
  }

  it('is reported when it will be full within minutes', () => {
    expect(fill((second) => 10 + second / 2, 90).since).toBeUndefined()
    const filling = fill((second) => 10 + second / 2, 140)
    expect(filling.since).toBeLessThan(130_000)
    expect(filling.fullAt).toBe(180_000)
  })

  it('is not a problem if it rises and falls with garbage collection', () => {
    expect(fill((second) => 40 + (second % 40), 600).since).toBeUndefined()
  })

  it('is not a problem if an application fills its cache at startup', () => {
    expect(fill((second) => Math.min(80, second * 4), 600).since).toBeUndefined()
  })
})

describe('the resources of a process', () => {
  it('are the heap, system memory, and the disk of a path with its mount point', async () => {
    const kinds = (await readMemory()).map(({ kind }) => kind)
    expect(kinds).toContain('heap')
    const [disk, ...more] = await readDisks([tmpdir(), tmpdir(), join(tmpdir(), 'not-there')])
    expect(more).toEqual([])
    expect(tmpdir().startsWith(disk?.path ?? '?')).toBe(true)
    expect(disk?.limit).toBeGreaterThan(disk?.used ?? 0)
  })

  describe('include the memory of its cgroup', () => {
    const read = async (files: Readonly<Record<string, string>>) => {
      const root = mkdtempSync(join(tmpdir(), 'cgroup-'))
      try {
        for (const [path, text] of Object.entries(files)) {
          mkdirSync(dirname(join(root, path)), { recursive: true })
          writeFileSync(join(root, path), text)
        }
        return await (await findControlGroup(root, join(root, 'self')))?.()
      } finally {
        rmSync(root, { recursive: true })
      }
    }

    it('in cgroup v2, even if an ancestor has the limit', async () => {
      const files = {
        self: '0::/app.slice/shop.service\n',
        'app.slice/shop.service/memory.max': 'max\n',
        'app.slice/memory.max': '1000\n',
        'app.slice/memory.current': '900\n',
        'app.slice/memory.stat': 'anon 300\nfile 500\nshmem 50\n',
      }
      expect(await read(files)).toEqual({ used: 450, limit: 1000 })
    })

    it('in a container, which sees its own cgroup as the root', async () => {
      const files = { self: '0::/docker/abc\n', 'memory.max': '1000\n', 'memory.current': '400\n', 'memory.stat': '' }
      expect(await read(files)).toEqual({ used: 400, limit: 1000 })
    })

    it('in cgroup v1', async () => {
      const files = {
        self: '5:cpu,memory:/shop\n0::/\n',
        'memory/shop/memory.limit_in_bytes': '1000\n',
        'memory/shop/memory.usage_in_bytes': '900\n',
        'memory/shop/memory.stat': 'cache 1\ntotal_cache 500\ntotal_shmem 50\n',
      }
      expect(await read(files)).toEqual({ used: 450, limit: 1000 })
    })

    it('but not without a limit', async () => {
      const files = { self: '5:memory:/\n', 'memory/memory.limit_in_bytes': '9223372036854771712\n' }
      expect(await read(files)).toBeUndefined()
    })
  })
})

it('a condition keeps its start time while it is observed at least every twelve seconds', () => {
  const onsets = new ConditionStartTimes()
  onsets.note(['slow'], 1000)
  onsets.note(['slow', 'full b@h'], 11_000)
  onsets.note([], 13_000)
  expect([...onsets.all]).toEqual([
    ['slow', 1000],
    ['full b@h', 11_000],
  ])
  onsets.note(['slow'], 30_000)
  expect([...onsets.all]).toEqual([['slow', 30_000]])
})
