import { expect, it } from 'vitest'
import { sortRoles } from '../../web/src/ui/user-first.ts'

it("lists the application's locks and singletons before the actor hosts' locks", () => {
  const roles = [
    { kind: 'lock', name: 'actor host a@127.0.0.1' },
    { kind: 'singleton', name: 'actor host monitor' },
    { kind: 'lock', name: 'report' },
  ]
  const names = sortRoles(roles as never).map(({ name }) => name)
  expect(names).toEqual(['actor host monitor', 'report', 'actor host a@127.0.0.1'])
})
