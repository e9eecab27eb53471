import { describe, expect, it } from 'vitest'
import manifest from '../../package.json' with { type: 'json' }
import { loadOptional, OPTIONAL_PACKAGES } from '../../src/base/optional-package.ts'

describe('an optional package', () => {
  it('is reported with its install command if it is missing', async () => {
    const name = 'a-package-that-nobody-has'
    await expect(loadOptional(name, 'the strategy x', () => import(/* @vite-ignore */ name))).rejects.toMatchObject({
      code: 'ERR_PACKAGE_MISSING',
      message: `the strategy x needs the package ${name}, which is not installed: npm install ${name}`,
    })
  })

  it('propagates errors thrown while it loads', async () => {
    const error = Object.assign(new Error("Cannot find package 'inner' imported from /outer"), {
      code: 'ERR_MODULE_NOT_FOUND',
    })
    await expect(loadOptional('outer', 'the strategy x', () => Promise.reject(error))).rejects.toBe(error)
  })

  it('is returned once loaded', async () => {
    expect(await loadOptional('x', 'the strategy x', () => Promise.resolve({ a: 1 }))).toEqual({ a: 1 })
  })

  it('is allowed in any version by package.json, and has a supported range', () => {
    const any = Object.keys(OPTIONAL_PACKAGES).map((name) => [name, '*'])
    expect(manifest.peerDependencies).toEqual(Object.fromEntries(any))
    expect(manifest.peerDependenciesMeta).toEqual(Object.fromEntries(any.map(([name]) => [name, { optional: true }])))
  })
})
