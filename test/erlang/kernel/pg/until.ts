import type { PgScope } from '../../../../src/erlang/kernel/pg/pg-scope.ts'

/** Resolves when a condition holds that only a join or a leave can change. */
export async function until(scope: PgScope, condition: () => boolean): Promise<void> {
  if (condition()) return
  await new Promise<void>((resolve) => {
    const check = (): void => {
      if (!condition()) return
      scope.off('join', check).off('leave', check)
      resolve()
    }
    scope.on('join', check).on('leave', check)
  })
}
