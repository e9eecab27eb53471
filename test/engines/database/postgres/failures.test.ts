import { describe, expect, it } from 'vitest'
import { classifyError } from '../../../../src/engines/database/postgres/failures.ts'

const errorOf = (code: string, severity: string, message = '') => Object.assign(new Error(message), { code, severity })

describe("PostgreSQL's errors", () => {
  it.each([
    ['ERROR', 'refused'],
    ['FATAL', 'lost'],
    ['PANIC', 'lost'],
  ])('classifies a commit that fails with the severity %s as %s', (severity, failure) => {
    expect(classifyError(errorOf('53100', severity), 'commit')).toBe(failure)
  })

  it('reconnects if the primary has become read-only', () => {
    expect(classifyError(errorOf('25006', 'ERROR'), 'commit')).toBe('lost')
  })

  it.each([
    ['before', 'PL/pgSQL function tsunagi_apply_v5(text) line 9 at SQL statement', 'refused'],
    ['after', 'PL/pgSQL function tsunagi_commit_v5(text) line 12 at assignment', 'busy'],
  ])('tells that a full disk has stopped the procedure %s its commit', (_, where, failure) => {
    const error = Object.assign(errorOf('53100', 'ERROR'), { where, isFromProcedure: true })

    expect(classifyError(error, 'commit')).toBe(failure)
  })

  it.each([
    ['password authentication failed', 'refused'],
    ['SASL authentication failed', 'refused'],
    ['no such database: shop', 'refused'],
    ['unsupported startup parameter: search_path', 'refused'],
    ['query_wait_timeout', 'lost'],
    ['no more connections allowed (max_client_conn)', 'lost'],
  ])("classifies PgBouncer's '%s' as %s, but never as the refusal of a commit", (message, failure) => {
    expect(classifyError(errorOf('08P01', 'FATAL', message), 'other')).toBe(failure)
    expect(classifyError(errorOf('08P01', 'FATAL', message), 'commit')).toBe('lost')
  })
})
