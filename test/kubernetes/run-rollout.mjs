// Runs one Kubernetes scenario for test/scenarios/run.mjs, which gives it a network namespace with no route to the outside.
import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { until } from '../scenarios/clock.mjs'
import { Ledger } from '../scenarios/ledger.mjs'
import { openScenario } from '../scenarios/scenario.mjs'
import { ControlPlane } from './control-plane.mjs'
import { Kubelet } from './kubelet.mjs'
import { rollouts } from './rollouts.mjs'
import { Visitor } from './visitor.mjs'

const examples = fileURLToPath(new URL('../../examples/deploy/', import.meta.url))

const { name, build, size, env, jobLog, log, logFile, finish } = await openScenario({ timeoutMs: 480_000 })
const { hasDnsCache, isExample, manifest, resource, scalesTo = [] } = rollouts[name]

const controlPlane = new ControlPlane({
  directory: join(env.HOME, 'control-plane'),
  logFile: logFile.replace(/log$/, 'control-plane.log'),
})
await controlPlane.start({ hasDnsCache })

const image = {
  cwd: build,
  command: [process.execPath, isExample ? 'node.mjs' : 'app.mjs'],
  env: { JOB_LOG: jobLog, NODE_ENV: 'production', PATH: env.PATH },
}
const kubelet = new Kubelet({ controlPlane, directory: join(env.HOME, 'pods'), image, log })
void kubelet.run()

log('applying')
const cookie = randomBytes(20).toString('hex')
await controlPlane.kubectl('create', 'secret', 'generic', 'tsunagi', `--from-literal=cookie=${cookie}`)
await controlPlane.kubectl('apply', '--filename', join(examples, manifest))

// Traffic starts with the first ready pod, so pods that are ready before they have found each other lose writes.
if (!(await until(() => kubelet.urls.length > 0, 120_000))) throw new Error('no pod became ready')
log('seeding')
// A Service does not retry.
const checker = new (isExample ? Visitor : Ledger)({
  targets: () => kubelet.urls,
  size,
  jobLog,
  retriesConnections: false,
})
await checker.start()
await controlPlane.kubectl('rollout', 'status', resource)

log('rolling out')
await controlPlane.kubectl('rollout', 'restart', resource)
await controlPlane.kubectl('rollout', 'status', resource)
await kubelet.terminated()
await checker.progress()

for (const replicas of scalesTo) {
  log(`scaling to ${replicas}`)
  await controlPlane.kubectl('scale', resource, `--replicas=${replicas}`)
  if (!(await until(() => kubelet.urls.length === replicas, 120_000))) throw new Error(`scaling to ${replicas} stalled`)
  await kubelet.terminated()
  await checker.progress()
}

log('auditing')
const [, rolloutLog, ...scalingLogs] = readFileSync(logFile, 'utf8').split(/rolling out|scaling to/)
// A store warns when a pod is slow to start, which depends on the machine.
const warningsIn = (text) => text.match(/tsunagi: (?!listens on|store \S+ is not ready).*/g) ?? []
// If the cache still lists only the pods from before the rollout, a pod without peers rightly says that none of them answers.
const isAboutOldPods = (warning) => hasDnsCache && /topology \S+ (no node answers on|the EPMD at)/.test(warning)
const warnings = [...warningsIn(rolloutLog), ...scalingLogs.flatMap(warningsIn).filter((it) => !isAboutOldPods(it))]
finish([...(await checker.audit()), ...warnings], checker.summary)
