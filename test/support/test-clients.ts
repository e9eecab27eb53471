import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { afterAll, expect, vi } from 'vitest'
import { installedVersion } from '../../src/base/optional-package.ts'

/**
 * If `TSUNAGI_TEST_CLIENTS` names a project, the engines in this test file use its copy of a client instead of ours.
 *
 * @returns the version in use
 */
export function useTestClient(name: 'postgres' | 'ioredis'): string {
  const project = process.env.TSUNAGI_TEST_CLIENTS
  if (project === undefined) return installedVersion(name) as string

  const client = createRequire(join(project, 'package.json'))(name)
  const load = vi.fn(() => (name === 'postgres' ? { default: client } : { Redis: client.Redis }))
  vi.doMock(name, load)
  afterAll(() => expect(load).toHaveBeenCalled())
  return JSON.parse(readFileSync(join(project, 'node_modules', name, 'package.json'), 'utf8')).version
}
