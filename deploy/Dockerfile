# `make release` copies this file next to the binaries.

# The example worker, which needs a shell for its jobs:
#   docker build --target worker -t fairlane-worker bin/release
FROM busybox:1.37 AS worker
ARG TARGETARCH
COPY fairlane-linux-$TARGETARCH /usr/bin/fairlane
COPY LICENSE THIRD_PARTY_NOTICES /usr/share/doc/fairlane/
USER 65532:65532
ENTRYPOINT ["/usr/bin/fairlane"]

# An image that contains only the fairlane binary:
#   docker build -t fairlane bin/release
FROM scratch
ARG TARGETARCH
COPY fairlane-linux-$TARGETARCH /usr/bin/fairlane
COPY LICENSE THIRD_PARTY_NOTICES /usr/share/doc/fairlane/
USER 65532:65532
# Created as the user above, so that this user owns a volume that is mounted here.
WORKDIR /var/lib/fairlane
ENV FAIRLANE_DATA=/var/lib/fairlane
VOLUME /var/lib/fairlane
EXPOSE 7171 7172 7173/tcp 7173/udp
ENTRYPOINT ["/usr/bin/fairlane"]
CMD ["server"]
