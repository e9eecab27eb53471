import { building } from '$app/env'
import { getNode } from './lib/server/tsunagi.ts'

export async function init() {
  if (!building) await getNode()
}
