import { runInThisContext } from 'node:vm'
import { beforeAll, expect, it } from 'vitest'
import { compile } from '../../../src/store/functions/compile.ts'
import { SourceChecker } from '../../../src/store/functions/source-checker.ts'

let checker: SourceChecker
beforeAll(() => {
  checker = new SourceChecker({ functionBytes: 10_000, globals: [], imports: new Set() })
})

/** Minified code in which `n` is the name helper and `r` only resembles it. */
const built = (fn: string) =>
  runInThisContext(
    `(()=>{var f=Object.defineProperty;var n=(o,e)=>f(o,"name",{value:e,configurable:!0});var r=(o,e)=>o();return ${fn}})()`,
  )

it('functions can contain nested functions whose names a bundler has preserved', () => {
  const fn = built(
    'o=>{let e=n(t=>t*2,"double");function r(t){return t+1}n(r,"add");class c{static{n(this,"Thing")}}return[e(o),r(o),e.name,r.name,c.name]}',
  )
  const checked = checker.check(fn)
  expect(checked.source).not.toContain('n(')
  expect(compile({ ...checked, name: 'f', modules: new Map() })(3)).toEqual([6, 4, 'double', 'add', 'Thing'])
})

it('other captured functions are reported, even if they are called like the name helper', () => {
  const problems = [expect.objectContaining({ variable: 'r' })]
  expect(() => checker.check(built('()=>r(()=>1,"job")'))).toThrow(expect.objectContaining({ problems }))
  expect(() => checker.check(built('()=>[r(()=>1,"job"),n(()=>1,"one")]'))).toThrow(
    expect.objectContaining({ problems }),
  )
})
