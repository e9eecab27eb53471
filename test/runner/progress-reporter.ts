import {
  DefaultReporter,
  type TestCase,
  type TestModule,
  type TestModuleState,
  type TestSpecification,
} from 'vitest/node'

const PROGRESS_LINES = 10

/**
 * Vitest's default reporter, without a line for each file that passes. Whatever the tests print still appears. A terminal
 * shows Vitest's live summary, and a log gets a few lines of progress instead.
 */
export class ProgressReporter extends DefaultReporter {
  #total = 0
  #finished = 0

  override onTestRunStart(files: readonly TestSpecification[]): void {
    super.onTestRunStart(files)
    this.renderSucceed = false
    this.#total = files.length
    this.#finished = 0
  }

  override onTestModuleEnd(module: TestModule): void {
    super.onTestModuleEnd(module)
    this.#finished++
    if (this.isTTY || this.#finished % Math.ceil(this.#total / PROGRESS_LINES) !== 0) return
    this.log(`${this.#finished} of ${this.#total} files, ${Math.round((performance.now() - this.start) / 1000)} s`)
  }

  protected override printTestModule(module: TestModule): void {
    if (module.state() === 'failed') super.printTestModule(module)
  }

  protected override printTestCase(state: TestModuleState, test: TestCase): void {
    if (test.result().state === 'failed') super.printTestCase(state, test)
  }
}
