// Package deploy tests the release files, the Helm chart and the Compose file without a container
// engine.
//
// Each test runs in its own network, mount and PID namespaces. A container is a process with its own
// IP address, in a read-only root directory that holds only its image's files and its volumes. Helm,
// etcd, kube-apiserver and kube-controller-manager are real. The tests take the place of the
// scheduler, the kubelet, kube-proxy and DNS.
package deploy
