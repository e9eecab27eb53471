import { expect, it } from 'vitest'
import { toBackupEntry } from '../../../src/store/backup/backup-entry.ts'
import type { Entry } from '../../../src/store/engine/engine.ts'

it.each([
  [
    { staleAt: 1.2, expiresAt: 2.7 },
    { staleAt: 1, expiresAt: 3 },
  ],
  [{ staleAt: 1 }, {}],
  [{ expiresAt: 1 }, {}],
])('backs up the lifetime %o as %o', (given, expected) => {
  const entry = { bytes: Uint8Array.of(1), ...given } as unknown as Entry
  expect(toBackupEntry('k', entry)).toStrictEqual({ key: 'k', value: 'AQ==', ...expected })
})
