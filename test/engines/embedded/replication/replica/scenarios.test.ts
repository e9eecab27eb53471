import { testScenarios } from '../scenario.ts'

testScenarios(import.meta.url)
