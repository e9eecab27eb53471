/** @module-tag slow */
import { expect, it } from 'vitest'
import { startNodeProcess } from './child.ts'

it("reads a child's output as lines, including an unterminated last line", async () => {
  await using child = startNodeProcess(['-e', 'console.log("one\\ntwo"); process.stdout.write("three")'])
  expect(await child.waitForOutput(/three/)).toBe('three')
  expect(child.output).toEqual(['one', 'two', 'three'])
  expect(await child.exited).toEqual({ code: 0, signal: null })
})

it("writes to a child's standard input", async () => {
  await using child = startNodeProcess(['-e', 'process.stdin.on("data", (d) => console.log("got", String(d).trim()))'])
  child.writeLine('hello')
  await child.waitForOutput(/got hello/)
  child.endInput()
  expect(await child.exited).toEqual({ code: 0, signal: null })
})

it('rejects a wait with the output so far if the child exits without printing the line', async () => {
  await using child = startNodeProcess(['-e', 'console.error("broken"); process.exit(3)'])
  await expect(child.waitForOutput(/ready/)).rejects.toThrow(/code 3.*broken/s)
})

it('kills a long-running child by its process id', async () => {
  const child = startNodeProcess(['-e', 'console.log("up"); setInterval(() => {}, 1000)'])
  await child.waitForOutput(/up/)
  const { pid } = child
  await child[Symbol.asyncDispose]()
  expect(child.exit).toEqual({ code: null, signal: 'SIGKILL' })
  expect(() => process.kill(pid, 0)).toThrow(/ESRCH/)
})

it('reports a program that does not exist', async () => {
  await using child = startNodeProcess(['/nowhere/program.js'])
  await expect(child.waitForOutput(/ready/)).rejects.toThrow(/Cannot find module/)
})
