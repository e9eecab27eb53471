import type { EngineFactory } from '../../../src/store/engine/engine.ts'
import { type ConformanceCheck, conformanceChecks } from '../../../src/testing/conformance.ts'
import type { EngineUnderTest } from './engine-trial.ts'
import { ASYNC_READ_CHECKS } from './store-checks/async-read-checks.ts'
import { COMPUTATION_CHECKS } from './store-checks/computation-checks.ts'
import { LIFECYCLE_CHECKS } from './store-checks/lifecycle-checks.ts'
import { ROLE_CHECKS } from './store-checks/role-checks.ts'
import { StoreTrial } from './store-checks/trial.ts'
import { VALUE_CHECKS } from './store-checks/value-checks.ts'

const CHECKS = [...VALUE_CHECKS, ...COMPUTATION_CHECKS, ...LIFECYCLE_CHECKS, ...ROLE_CHECKS, ...ASYNC_READ_CHECKS]

/** A store engine, and nodes to test it on. */
export type StoreEngineUnderTest = EngineUnderTest<EngineFactory>

/**
 * Conformance checks for a store engine. `make` is called once per check. The checks cover the features that the engine
 * declares in its `capabilities`, and verify that options for undeclared features are rejected.
 * Network partitions and disk loss need separate tests.
 *
 * @example describe('myEngine', () => { for (const { name, run } of storeEngineChecks(makeFixture)) it(name, run) })
 */
export function storeEngineChecks(
  make: () => Promise<StoreEngineUnderTest> | StoreEngineUnderTest,
): ConformanceCheck[] {
  return conformanceChecks(make, (fixture) => new StoreTrial(fixture), CHECKS)
}
