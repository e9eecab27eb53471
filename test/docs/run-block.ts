import { blocksOf } from './pages.ts'

const AsyncFunction = (async () => {}).constructor as new (...args: string[]) => (...args: unknown[]) => Promise<void>

/** Runs the first visible block of a page that contains `text`. `scope` replaces its imports and its free variables. */
export async function runBlock(page: string, text: string, scope: Readonly<Record<string, unknown>>): Promise<void> {
  const block = blocksOf(page).find((it) => !it.hidden && it.text.includes(text))
  if (block === undefined) throw new Error(`${page} has no block with ${text}`)
  await new AsyncFunction(...Object.keys(scope), block.text.replace(/^import .*$/gm, ''))(...Object.values(scope))
}
