import { connection } from 'next/server'
import type { pricing } from '@/lib/shop'
import { getNode } from '@/lib/tsunagi'

export default async function Page() {
  await connection()
  const node = await getNode()
  const price = await node.proxy<typeof pricing>('pricing').quote('tea')
  return <p>Tea costs {price.format()}</p>
}
