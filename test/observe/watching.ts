import type { Observatory, Update } from '../../src/observe/schema/observatory.ts'
import type { SectionName } from '../../src/observe/schema/view.ts'

/** Resolves with the result of `look` as soon as it returns one. */
export async function shows<T>(
  observatory: Observatory,
  look: () => T | undefined | false,
  sections?: readonly SectionName[],
): Promise<T> {
  return await new Promise((resolve, reject) => {
    const check = (): void => {
      try {
        const found = look()
        if (found === undefined || found === false) return
        stop()
        resolve(found)
      } catch (error) {
        stop()
        reject(error)
      }
    }
    const stop = observatory.follow(check, sections)
    queueMicrotask(check)
  })
}

/** Collects all updates of an observatory. */
export function updates(observatory: Observatory, sections?: readonly SectionName[]): Update[] & { stop(): void } {
  const all: Update[] = []
  const stop = observatory.follow((update) => all.push(update), sections)
  return Object.assign(all, { stop })
}
