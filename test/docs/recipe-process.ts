import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { transformWithOxc } from 'vite'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import type { Scene } from '../support/scene.ts'
import { top } from './pages.ts'

/** Saves a TypeScript program in a new project, and returns a function that starts it. All its runs share their stores. */
export async function installRecipe(scene: Scene, source: string): Promise<(...args: string[]) => OsProcess> {
  const folder = mkdtempSync(join(tmpdir(), 'tsunagi-recipe-'))
  scene.own({ [Symbol.asyncDispose]: async () => rmSync(folder, { recursive: true }) })
  mkdirSync(join(folder, 'node_modules'))
  symlinkSync(top, join(folder, 'node_modules/tsunagi'))
  for (const name of ['bullmq', 'node-cron'])
    symlinkSync(join(top, 'node_modules', name), join(folder, 'node_modules', name))
  writeFileSync(join(folder, 'recipe.mjs'), (await transformWithOxc(source, 'recipe.ts')).code)

  const env = { HOME: folder, ERL_EPMD_PORT: String(scene.epmdPort), TSUNAGI_COOKIE: scene.cookie }
  return (...args) => scene.own(startNodeProcess(['recipe.mjs', ...args], { cwd: folder, env }))
}
