# Tsunagi is not on npm, so pack it into this directory first. From the root of the repository:
#
#   npm run tarball examples/deploy
#   docker build --tag tsunagi-example examples/deploy
FROM node:24-slim
ENV NODE_ENV=production
WORKDIR /app
COPY tsunagi.tgz ./
# A postgres:// URL in TSUNAGI_STORE or TSUNAGI_PEERS needs the postgres package.
RUN npm install --omit=dev ./tsunagi.tgz postgres@4 && install --directory --owner=node /data
COPY node.mjs ./
USER node
# Run Node.js directly: a shell in between would not forward SIGTERM.
CMD ["node", "node.mjs"]
