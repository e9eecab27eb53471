import { createHash } from 'node:crypto'
import { checkoutOf } from '../base/checkout.ts'

/**
 * In these variables, test runners number the processes that run test files at the same time. The last is Playwright's.
 */
const WORKERS = ['VITEST_POOL_ID', 'JEST_WORKER_ID', 'NODE_TEST_WORKER_ID', 'MOCHA_WORKER_ID', 'TEST_PARALLEL_INDEX']

/**
 * Whether this process belongs to a test run. Vitest and `node --test` say so in variables that child processes
 * inherit. `JEST_WORKER_ID` alone means nothing, because Next.js starts its servers with Jest's workers.
 *
 * @param isAlone the cluster is only on this machine. Otherwise `NODE_ENV=test` can be the name of a whole
 *   installation.
 */
export function isTestRun(isAlone: boolean): boolean {
  // Bundlers replace `process.env.NODE_ENV` by a constant.
  const { JEST_WORKER_ID, NODE_ENV, NODE_TEST_CONTEXT, VITEST } = process.env
  if (VITEST || NODE_TEST_CONTEXT) return true
  return NODE_ENV === 'test' && (isAlone || JEST_WORKER_ID !== undefined)
}

/**
 * Whether this process belongs to `next build`, whose workers import the application to prerender pages. Their nodes
 * must not become replicas in a cluster that is running on the same machine or at `TSUNAGI_PEERS`.
 */
export function isBuildStep(): boolean {
  return process.env.NEXT_PHASE === 'phase-production-build'
}

/**
 * The text by which nodes with a `cluster` find each other. They register it with EPMD.
 *
 *     shop                     outside test runs
 *     shop/test/4f1c09aa/2     in a test run: "shop/test/" checkout "/" worker
 *
 * `checkout` is a hash of the folder. `worker` is the number that the test runner gave to one of the processes that run
 * test files at the same time. Both can be empty. The nodes of a build step have the worker `build`.
 */
export function clusterMark(name: string, inTestRun: boolean): string {
  if (!inTestRun) return name
  const worker = isBuildStep() ? 'build' : (WORKERS.map((variable) => process.env[variable]).find(Boolean) ?? '')
  const folder = checkoutOf(process.cwd())
  const checkout = folder === undefined ? '' : createHash('sha256').update(folder).digest('hex').slice(0, 8)
  return `${name}/test/${checkout}/${worker.replace(/\W/g, '').slice(0, 20)}`
}

/**
 * Whether nodes with these marks find each other. A node without a worker belongs to all of them: it is part of what
 * was started for the whole test run. A node outside a checkout may have been started by a test in a temporary folder.
 */
export function belongTogether(a: string, b: string): boolean {
  if (a === b) return true
  const [name, , checkout, worker] = a.split('/')
  const [otherName, , otherCheckout, otherWorker] = b.split('/')
  return name === otherName && agree(checkout, otherCheckout) && agree(worker, otherWorker)
}

function agree(a: string | undefined, b: string | undefined): boolean {
  return a !== undefined && b !== undefined && (a === b || a === '' || b === '')
}
