import { withNode } from '../base/node-argument.ts'
import { explainBundleError } from '../base/optional-package.ts'
import { createObservatory } from './cluster-observatory.ts'
import type { Dashboard, MountedDashboard } from './http/dashboard.ts'
import {
  type DashboardOptions,
  type MountOptions,
  resolveDashboardOptions,
  resolveMountOptions,
} from './http/dashboard-options.ts'
import type { ObservedNode } from './report/observed-node.ts'

/**
 * Opens a dashboard of the whole cluster with its own server, for `startNode({ dashboard })`. It closes with the
 * node.
 *
 * @param node returned by `startNode`, with or without `await`
 * @throws OptionError; TsunagiError `ERR_LISTEN` if the port is in use
 */
export function openDashboard(
  node: ObservedNode | Promise<ObservedNode>,
  options: DashboardOptions = {},
): Promise<Dashboard> {
  return withNode(node, async (node) => {
    const resolved = resolveDashboardOptions(options, '')
    const { serveDashboard } = await loadServer()
    return serveDashboard(node, createObservatory(node, resolved, resolved.token === undefined), resolved)
  })
}

/**
 * Creates a dashboard for an existing server: `node:http`, Express, Fastify or Hono. It closes with the node. `token`
 * is required: either a token, or `false` if the application authenticates users itself.
 *
 * @param node returned by `startNode`, with or without `await`
 * @throws OptionError
 * @example
 * const dashboard = await mountDashboard(node, { path: '/cluster', token: process.env.DASHBOARD_TOKEN })
 * app.use(dashboard.handler)
 */
export function mountDashboard(
  node: ObservedNode | Promise<ObservedNode>,
  options: MountOptions,
): Promise<MountedDashboard> {
  return withNode(node, async (node) => {
    const resolved = resolveMountOptions(options)
    const { attachDashboard } = await loadServer()
    return attachDashboard(node, createObservatory(node, resolved, false), resolved)
  })
}

async function loadServer(): Promise<typeof import('./http/dashboard.ts')> {
  try {
    return await import('./http/dashboard.ts')
  } catch (error) {
    throw explainBundleError('the dashboard', error)
  }
}
