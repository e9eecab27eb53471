// A change in a low layer affects nearly every test. To answer quickly anyway, `npm run test:changed` starts with the
// tests closest to the change, stops at a time limit, and says how many files it did not finish.
import { relative } from 'node:path'
import { BaseSequencer, type Reporter, type TestSpecification, type Vitest } from 'vitest/node'

/** Counted from the start of the process. The rest of two minutes is for the running tests to finish. */
const TIME_LIMIT_MS = 100_000

/** How many leading path segments two files share below their top directories, given that `test/` mirrors `src/`. */
export function closeness(testPath: string, changedPath: string): number {
  const segments = (path: string): string[] => path.split(/[/\\.]/).slice(1)
  const changed = segments(changedPath)
  const shared = segments(testPath).findIndex((segment, index) => segment !== changed[index])
  return shared === -1 ? changed.length : shared
}

export class ClosestFirstSequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const { root, related = [] } = this.ctx.config
    const changed = related.map((path) => relative(root, path))
    const scored = (await super.sort(files)).map((file) => {
      const path = relative(root, file.moduleId)
      return { file, score: Math.max(0, ...changed.map((changedPath) => closeness(path, changedPath))) }
    })
    return scored.sort((a, b) => b.score - a.score).map(({ file }) => file)
  }
}

export class TimeLimitReporter implements Reporter {
  #affected = 0
  #finished = 0
  #isOutOfTime = false

  onInit(vitest: Vitest): void {
    const stop = (): void => {
      this.#isOutOfTime = true
      // Vitest has no reason for a timeout. This one lets the running tests finish.
      void vitest.cancelCurrentRun('keyboard-input')
    }
    setTimeout(stop, TIME_LIMIT_MS - performance.now()).unref()
  }

  onTestRunStart(files: readonly TestSpecification[]): void {
    this.#affected = files.length
  }

  onTestModuleEnd(): void {
    if (!this.#isOutOfTime) this.#finished++
  }

  onTestRunEnd(): void {
    process.stdout.write('\nLEFT OUT: tests that are long, or need the build or Erlang.\n')
    if (this.#finished === this.#affected) return
    process.stdout.write(
      `INCOMPLETE: ${this.#finished} of ${this.#affected} affected files ran within the time limit, closest to the change first. ` +
        'Run `npm test` for the rest.\n',
    )
  }
}
