import { spawn } from 'node:child_process'
import { expect, it, onTestFinished } from 'vitest'
import { DemoProcess } from '../../../src/cli/demo/demo-process.ts'
import { DemoRunner } from '../../../src/cli/demo/runner.ts'

/** Runs until it is killed, or until the test's process closes its stdin. */
const STAY = 'process.stdin.resume()'

class Script extends DemoProcess {
  constructor(code: string, signal = new AbortController().signal, command = process.execPath) {
    super('script', spawn(command, ['-e', code]), signal)
    onTestFinished(() => this.kill())
  }

  get signalCode(): string | null {
    return this.child.signalCode
  }

  prints(text: string): Promise<true> {
    return this.wait(text, () => this.output.includes(text) || undefined)
  }
}

it('waits for output, and still finds it after the process has exited', async () => {
  const script = new Script('console.log("ready")')
  await script.prints('ready')
  await script.exited
  expect(await script.prints('ready')).toBe(true)
})

it('reports the exit code and the output of a process that exits too early', async () => {
  const script = new Script('console.error("no port"); process.exitCode = 3')
  await expect(script.prints('ready')).rejects.toThrow('script terminated unexpectedly (exit code 3)\nno port')
})

it('reports a program that is not installed', async () => {
  await expect(new Script('', undefined, '/missing/program').prints('ready')).rejects.toThrow('ENOENT')
})

it('stops waiting when the demo is interrupted, and kills the remaining processes when it closes', async () => {
  const controller = new AbortController()
  const runner = new DemoRunner({ json: true }, { cookie: '', epmdPort: 0, signal: controller.signal })
  const scripts = [STAY, STAY].map((code) => new Script(code, controller.signal))
  for (const script of scripts) runner.add(script)

  const waiting = scripts[0]!.prints('ready')
  controller.abort(new Error('interrupted'))
  await expect(waiting).rejects.toThrow('interrupted')
  await runner.close()
  expect(scripts.map(({ signalCode }) => signalCode)).toEqual(['SIGKILL', 'SIGKILL'])
})
