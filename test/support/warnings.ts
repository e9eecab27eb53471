import { onTestFinished, vi } from 'vitest'

/**
 * Keeps the process warnings that a test provokes out of the output, until the test ends. Any other warning is printed.
 * It does not require them, because each is emitted only once per process, and tests share processes.
 */
export function allowWarnings(...expected: readonly string[]): void {
  const { emitWarning } = process
  const spy = vi.spyOn(process, 'emitWarning').mockImplementation((...args) => {
    if (!expected.some((text) => String(args[0]).includes(text))) Reflect.apply(emitWarning, process, args)
  })
  onTestFinished(() => spy.mockRestore())
}
