# Tsunagi is not on npm, so pack it into this directory first. From the root of the repository:
#
#   npm pack --pack-destination examples/deploy
#   docker build --tag tsunagi-example examples/deploy
FROM node:24-slim
ENV NODE_ENV=production
WORKDIR /app
COPY tsunagi-*.tgz ./
RUN npm install --omit=dev ./tsunagi-*.tgz && install --directory --owner=node /data
COPY node.mjs ./
USER node
# Run Node.js directly: a shell in between would not forward SIGTERM.
CMD ["node", "node.mjs"]
