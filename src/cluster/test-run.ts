import { createHash } from 'node:crypto'
import { findGitRoot } from '../base/git-root.ts'

/** Environment variables in which test runners number their parallel workers. The last one is Playwright's. */
const WORKER_ID_VARIABLES = [
  'VITEST_POOL_ID',
  'JEST_WORKER_ID',
  'NODE_TEST_WORKER_ID',
  'MOCHA_WORKER_ID',
  'TEST_PARALLEL_INDEX',
]

/**
 * Whether this process is part of a test run. Vitest and `node --test` set variables that child processes inherit.
 * `JEST_WORKER_ID` alone is not enough, because Next.js runs its servers in Jest workers.
 *
 * @param isSingleHost whether the cluster is confined to this machine. In a multi-host cluster, `NODE_ENV=test` may
 *   just name a deployment environment
 */
export function isTestRun(isSingleHost: boolean): boolean {
  // Destructured, because bundlers replace `process.env.NODE_ENV` with a constant.
  const { JEST_WORKER_ID, NODE_ENV, NODE_TEST_CONTEXT, VITEST } = process.env
  if (VITEST || NODE_TEST_CONTEXT) return true
  return NODE_ENV === 'test' && (isSingleHost || JEST_WORKER_ID !== undefined)
}

/**
 * Whether this process belongs to `next build`, whose workers import the application to prerender pages. Their nodes
 * must not become replicas in a cluster that is running on the same machine or at `TSUNAGI_PEERS`.
 */
export function isBuildStep(): boolean {
  return process.env.NEXT_PHASE === 'phase-production-build'
}

/**
 * Returns the tag that nodes with a `cluster` option register with EPMD to find each other.
 *
 *     shop                     outside test runs
 *     shop/test/4f1c09aa/2     in a test run: "shop/test/" checkout "/" worker
 *
 * `checkout` is a hash of the checkout's path, and `worker` is the test runner's worker number. Either can be empty.
 * Nodes in a build step use the worker `build`.
 */
export function clusterTag(name: string, inTestRun: boolean): string {
  if (!inTestRun) return name
  const worker = isBuildStep()
    ? 'build'
    : (WORKER_ID_VARIABLES.map((variable) => process.env[variable]).find(Boolean) ?? '')
  const folder = findGitRoot(process.cwd())
  const checkout = folder === undefined ? '' : createHash('sha256').update(folder).digest('hex').slice(0, 8)
  return `${name}/test/${checkout}/${worker.replace(/\W/g, '').slice(0, 20)}`
}
