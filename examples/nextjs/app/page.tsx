import { connection } from 'next/server'
import { Suspense } from 'react'
import type { pricing } from '@/lib/shop'
import { getNode } from '@/lib/tsunagi'

async function Price() {
  await connection()
  const node = await getNode()
  const price = await node.proxy<typeof pricing>('pricing').quote('tea')
  return <p>Tea costs {price.format()}</p>
}

export default function Page() {
  return (
    <Suspense>
      <Price />
    </Suspense>
  )
}
