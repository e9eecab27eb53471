// The deploy scenarios. Each strategy starts with `processes` running under load, and replaces all of them.
import { Orchestrator, Pm2 } from './process-managers.mjs'

/** Replaces one process at a time: starts a new process, then stops the oldest. */
async function rollOut(orchestrator) {
  for (const old of [...orchestrator.inService]) {
    await orchestrator.start(1)
    await orchestrator.stop([old])
  }
}

const strategies = {
  replace: {
    processes: 1,
    // Twice, because the second replacement finds the outdated directory of the first process.
    async deploy(orchestrator, { ledger }) {
      await rollOut(orchestrator)
      await ledger.progress()
      await rollOut(orchestrator)
    },
  },

  // All new processes start together. Each causes an old process to stop, without waiting for the rest.
  surge: {
    processes: 3,
    async deploy(orchestrator) {
      const old = [...orchestrator.inService]
      const replaceOne = async () => {
        await orchestrator.start(1)
        await orchestrator.stop([old.shift()])
      }
      await Promise.all(old.map(replaceOne))
    },
  },

  // Traffic switches when all new processes are up, and all old processes then stop together.
  'blue-green': {
    processes: 2,
    async deploy(orchestrator) {
      const blue = orchestrator.inService
      orchestrator.inService = await Promise.all(blue.map(() => orchestrator.launch()))
      await orchestrator.stop(blue)
    },
  },

  'pm2-reload': { processes: 2, Manager: Pm2, deploy: (pm2) => pm2.reload() },
}

/** Every combination of a strategy, a readiness probe and storage in memory, by names such as `deploy/surge+probe`. */
const combinations = Object.fromEntries(
  Object.entries(strategies).flatMap(([name, strategy]) =>
    [false, true].flatMap((hasProbe) =>
      [false, true].map((isInMemory) => [
        `deploy/${name}${hasProbe ? '+probe' : ''}${isInMemory ? '+memory' : ''}`,
        { Manager: Orchestrator, ...strategy, hasProbe, isInMemory },
      ]),
    ),
  ),
)

/** pm2 replaces the only process with one that never starts, so the data survives only in a directory. */
const brokenReload = { processes: 1, Manager: Pm2, hasProbe: true, deploy: (pm2) => pm2.reloadBroken() }

/** year/ moves a few actors on every setup. These runs do so at full size, and start each new process first. */
const withActors = { processes: 2, Manager: Orchestrator, hasProbe: true, hasActors: true, deploy: rollOut }

export const deploys = {
  ...combinations,
  'deploy/actors': withActors,
  'deploy/actors+postgres': { ...withActors, hasPostgres: true },
  'deploy/pm2-broken': brokenReload,
  'deploy/pm2-broken+memory': { ...brokenReload, isInMemory: true, expectsLoss: true },
}
