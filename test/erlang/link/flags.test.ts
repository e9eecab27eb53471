import { describe, expect, it } from 'vitest'
import { DFLAG, flagNames, MANDATORY_25, MANDATORY_26, ourFlags, withImplied } from '../../../src/erlang/link/flags.ts'

// Recorded from OTP 25.2.3's send_name messages, started with `erl -name` and `erl -name … -hidden`.
const OTP_25_VISIBLE = 0xd07df7fbdn
const OTP_25_HIDDEN = 0xd07df7fbcn

describe('capability flags', () => {
  it('have the same bits as in dist.h', () => {
    expect(DFLAG.MANDATORY_25_DIGEST).toBe(0x4000000n)
    expect(DFLAG.FRAGMENTS).toBe(0x800000n)
    expect(DFLAG.SPAWN).toBe(0x1n << 32n)
    expect(DFLAG.NAME_ME).toBe(0x2n << 32n)
    expect(DFLAG.V4_NC).toBe(0x4n << 32n)
    expect(DFLAG.ALIAS).toBe(0x8n << 32n)
    expect(DFLAG.ALTACT_SIG).toBe(0x20n << 32n)
    expect(MANDATORY_25).toBe(0x1070f94n)
    expect(MANDATORY_26).toBe(0x403070f94n)
  })

  it('have one bit each, and no bit twice', () => {
    const values = Object.values(DFLAG)
    expect(new Set(values).size).toBe(values.length)
    for (const value of values) expect(value & (value - 1n)).toBe(0n)
  })

  it('announced by Tsunagi are the OTP 25 flags plus the flags added in OTP 28 and 29', () => {
    const newer = DFLAG.ALTACT_SIG | DFLAG.NATIVE_RECORDS
    expect(ourFlags()).toBe(OTP_25_HIDDEN | newer)
    expect(ourFlags({ hidden: false })).toBe(OTP_25_VISIBLE | newer)
    expect(ourFlags({ hidden: false, without: newer })).toBe(OTP_25_VISIBLE)
  })

  it('never include internal, obsolete or name-requesting flags', () => {
    const never = DFLAG.ATOM_CACHE | DFLAG.HIDDEN_ATOM_CACHE | DFLAG.INTERNAL_15 | DFLAG.PENDING_CONNECT
    expect(ourFlags({ hidden: false }) & (never | DFLAG.LOCAL_EXT | DFLAG.NAME_ME)).toBe(0n)
  })

  it('include implied flags', () => {
    expect(withImplied(DFLAG.MANDATORY_25_DIGEST)).toBe(DFLAG.MANDATORY_25_DIGEST | MANDATORY_25)
    expect(withImplied(DFLAG.ALTACT_SIG)).toBe(DFLAG.ALTACT_SIG | DFLAG.ALIAS)
    expect(withImplied(DFLAG.SPAWN)).toBe(DFLAG.SPAWN)
  })

  it('have names', () => {
    expect(flagNames(DFLAG.V4_NC | DFLAG.UNLINK_ID)).toEqual(['UNLINK_ID', 'V4_NC'])
    expect(flagNames(0n)).toEqual([])
  })
})
