/**
 * @module-tag isolated
 * @module-tag slow
 */
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { StartOptions } from '../../src/start/tsunagi.ts'
import { Cluster } from '../support/cluster.ts'

// Each test needs a process that has not handled any variable yet.
beforeEach(() => void vi.resetModules())
afterEach(() => void vi.unstubAllEnvs())

function setVariables(env: Record<string, string>): void {
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value)
}

async function warningsOf(...nodes: StartOptions[]): Promise<string[]> {
  const { startNode } = await import('../../src/start/tsunagi.ts')
  await using cluster = await Cluster.create()
  for (const [i, options] of nodes.entries()) await cluster.start(`node${i}`, options, startNode)
  return cluster.lines('warn', 'startNode ignores')
}

it('names the variables that it ignores once, without their values', async () => {
  setVariables({ TSUNAGI_NAME: 'hush@127.0.0.1', TSUNAGI_CLUSTER: 'hush', TSUNAGI_VISIBLE: 'true', TSUNAGI_LISTEN: '' })
  const warnings = await warningsOf({ cluster: 'shop' }, { cluster: 'shop' })
  expect(warnings).toEqual([expect.stringContaining('TSUNAGI_NAME, TSUNAGI_CLUSTER, TSUNAGI_VISIBLE: ')])
  expect(warnings[0]).not.toContain('hush')
})

it.each<[string, StartOptions, string]>([
  ['TSUNAGI_SSL_DIST_OPTFILE', {}, 'not encrypted'],
  ['TSUNAGI_DASHBOARD_TOKEN', { dashboard: { port: 0 } }, 'dashboard.token'],
  ['TSUNAGI_PEERS', {}, '`cluster`'],
  ['TSUNAGI_CONFIG', {}, 'loadConfig'],
  ['TSUNAGI_CONNECT_TO', {}, 'loadConfig'],
])('warns about %s', async (name, options, advice) => {
  setVariables({ [name]: 'localhost' })
  expect(await warningsOf(options)).toEqual([expect.stringMatching(`${name}.*${advice}`)])
})

it('is silent about variables that the program has applied to one of its nodes', async () => {
  setVariables({ TSUNAGI_NAME: 'web@127.0.0.1', TSUNAGI_CLUSTER: 'shop', TSUNAGI_VISIBLE: 'false' })
  setVariables({ TSUNAGI_LISTEN: 'false', TSUNAGI_DASHBOARD_TOKEN: 'unused without a dashboard' })
  expect(await warningsOf({ name: 'web', cluster: { name: 'shop' }, listen: false }, {})).toEqual([])
})

it('is silent after loadConfig, even if the program overrides an option', async () => {
  setVariables({ TSUNAGI_NAME: 'web@127.0.0.1', TSUNAGI_CLUSTER: 'shop' })
  const { options } = await (await import('../../src/config/index.ts')).loadConfig()
  expect(await warningsOf({ ...options, name: 'other@127.0.0.1' })).toEqual([])
})
