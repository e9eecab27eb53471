/** @module-tag long */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { Scene } from '../support/scene.ts'
import { blocksOf } from './pages.ts'
import { installRecipe } from './recipe-process.ts'

const DAY_MS = 500

it('the task makes up for every run that was due while its process was dead', { timeout: 120_000 }, async () => {
  await using scene = await Scene.open()
  const recipe = blocksOf('docs/adapters/node-cron.md').find(({ text }) => text.includes('defineTask('))?.text ?? ''
  const start = await installRecipe(
    scene,
    `import { startNode } from 'tsunagi'
    const node = await startNode({ cluster: 'shop' })
    const sendInvoicesFor = async (day) => console.log(String(day.getTime()))
    ${recipe.replace('86_400_000', `${DAY_MS}`)}`,
  )
  const daysOf = (lines: string[]): number[] => lines.filter((line) => /^\d+$/.test(line)).map(Number)

  const first = start()
  await first.waitUntil(() => daysOf(first.output)[1], 'to run twice', 50_000)
  await first[Symbol.asyncDispose]()
  await sleep(4 * DAY_MS)
  const restartedAt = Date.now()
  const second = start()
  await second.waitUntil(() => daysOf(second.output).find((day) => day > restartedAt), 'to catch up', 50_000)

  // Only the run that the kill has interrupted can repeat.
  const [before, after] = [daysOf(first.output), daysOf(second.output)]
  const days = [...before, ...after.slice(after[0] === before.at(-1) ? 1 : 0)]
  expect(days).toEqual(days.map((_, index) => (days[0] as number) + index * DAY_MS))
})
