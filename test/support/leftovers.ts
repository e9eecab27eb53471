/** Files that a test may leave behind, as by killing a process. `state-setup.ts` removes them after each test file. */
export const leftovers = new Set<string>()
