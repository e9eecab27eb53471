import { getNode } from '#lib/server/tsunagi.ts'
import { building } from '$app/env'

export async function init() {
  if (!building) await getNode()
}
