import { createRequire } from 'node:module'
import { join } from 'node:path'
import { afterAll, expect, vi } from 'vitest'

/** If `TSUNAGI_TEST_CLIENTS` names a project, the engines in this test file use its copy of a client instead of ours. */
export function useTestClient(name: 'postgres' | 'ioredis'): void {
  const project = process.env.TSUNAGI_TEST_CLIENTS
  if (project === undefined) return

  const client = createRequire(join(project, 'package.json'))(name)
  const load = vi.fn(() => (name === 'postgres' ? { default: client.default ?? client } : { Redis: client.Redis }))
  vi.doMock(name, load)
  afterAll(() => expect(load).toHaveBeenCalled())
}
