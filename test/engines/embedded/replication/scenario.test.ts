import { existsSync, readdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'
import { play } from './scenario.ts'

it.each([
  ['missing', ''],
  ['wrong', '  a: leader\n'],
])('playing a scenario replaces %s output, and keeps the script', (_name, output) => {
  const script = '# A new node\n\n> start a\n> state\n'

  expect(play(script + output)).toBe(`${script}  a: leaderless term=0 last=0 commit=0 {}\n`)
})

it.each([
  ['> elect a', 'unknown command'],
  ['> start b size=3', 'unknown option size'],
  ['> write b x=1', 'b is not running'],
  ['> deliver a b', 'no message from a to b is held'],
  ['> prove a b', 'a is still running'],
  ['> inherit a b', 'b has no free directory'],
  ['state', 'a line must be a comment, a command or indented output'],
])('a scenario fails at the line "%s"', (line, reason) => {
  expect(() => play(`> start a\n${line}`)).toThrow(`line 2 (${line}): ${reason}`)
})

it('every scenario is in a folder that runs it', () => {
  const root = import.meta.dirname
  const scenarios = readdirSync(root, { encoding: 'utf8', recursive: true }).filter((it) => it.endsWith('.scenario'))

  expect(scenarios).not.toEqual([])
  expect(scenarios.filter((it) => !existsSync(join(root, dirname(it), 'scenarios.test.ts')))).toEqual([])
})
