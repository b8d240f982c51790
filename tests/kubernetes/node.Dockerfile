# A Kubernetes node, without the programs of Kubernetes.
ARG BASE
FROM ${BASE}
RUN apt-get update && \
    apt-get install -y --no-install-recommends containerd runc containernetworking-plugins nftables iptables iproute2 procps
