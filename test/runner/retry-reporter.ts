import { appendFileSync } from 'node:fs'
import type { Reporter, TestModule } from 'vitest/node'

/** Lists each test that was retried, with its first error. `.ci/steps` collects the lists in `TSUNAGI_RETRY_LOG`. */
export class RetryReporter implements Reporter {
  onTestRunEnd(modules: readonly TestModule[]): void {
    const retried = modules
      .flatMap((module) => [...module.children.allTests()])
      .filter((test) => test.diagnostic()?.retryCount)

    for (const test of retried) {
      const name = `${test.module.relativeModuleId} > ${test.fullName}`
      const [error] = test.result().errors ?? []
      process.stdout.write(`\nRETRIED ${name}\n${error?.stack ?? error?.message}\n`)
      if (process.env.TSUNAGI_RETRY_LOG) appendFileSync(process.env.TSUNAGI_RETRY_LOG, `${name}\n`)
    }
  }
}
