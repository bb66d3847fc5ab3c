package main

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/internal/tlsfiles"
)

// authorityYears is how long the authority that tls init makes is valid.
const authorityYears = 10

const day = 24 * time.Hour

func newTLSCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "tls", Short: "Create and inspect TLS certificates"}
	cmd.AddCommand(newTLSInitCmd(a), newTLSAddCmd(a), newTLSShowCmd(a))
	return cmd
}

func newTLSInitCmd(a *app) *cobra.Command {
	var dir, cluster string
	var nodes []string
	var days int
	cmd := &cobra.Command{
		Use: "init", Short: "Create a certificate authority and certificates for a new cluster", Args: cobra.NoArgs,
		Long: `Create a certificate authority (CA) in ca.pem and ca.key, and certificates for mutual TLS (mTLS):
one for each node, named after its first host, and one each for operators, workers and clients.
Existing files are never overwritten.

The worker and client certificates can read and change all jobs, unless the cluster setting
certificates_need_key is on.

Do not store ca.key on a node: anyone who has it can issue certificates for this cluster.`,
		Example: `  fairlane tls init --dir certs --cluster-name prod --node n1.example.org,10.0.0.11 --node n2.example.org,10.0.0.12`,
		RunE: func(*cobra.Command, []string) error {
			if len(nodes) == 0 {
				return usagef("--node is not set: specify each node's host names and addresses with --node HOST[,IP...]")
			}
			if err := checkDays(days); err != nil {
				return err
			}
			authority, err := certs.NewAuthority(cluster, authorityYears*365*day)
			if err != nil {
				return usageError(err)
			}
			parties := []certs.Party{{Name: certs.RoleOperator, Role: certs.RoleOperator}, {Name: certs.RoleWorker, Role: certs.RoleWorker},
				{Name: certs.RoleClient, Role: certs.RoleClient}}
			for _, node := range nodes {
				hosts := strings.Split(node, ",")
				parties = append(parties, certs.Party{Name: fileName(hosts[0]), Role: certs.RoleNode, Hosts: hosts})
			}
			if err := authority.Write(dir); err != nil {
				return err
			}
			for _, p := range parties {
				if err := issue(a, authority, dir, dir, cluster, p, days); err != nil {
					return err
				}
			}
			return nil
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&dir, "dir", "certs", "output `directory`")
	flags.StringVar(&cluster, "cluster-name", "fairlane", "`name` of the cluster, which must match --cluster-name of fairlane server")
	flags.StringArrayVar(&nodes, "node", nil, "host names and addresses of one node, as `HOST[,IP...]`; repeat for each node")
	flags.IntVar(&days, "days", 365, "number of days for which the certificates are valid, up to 3650")
	return cmd
}

func newTLSAddCmd(a *app) *cobra.Command {
	var dir, out, cluster, role, name, key string
	var overwrite bool
	var hosts []string
	var days int
	cmd := &cobra.Command{
		Use: "add", Short: "Issue or renew a certificate", Args: cobra.NoArgs,
		Long: `Issue a certificate signed by the certificate authority (CA) in --dir, and write it to NAME.pem and
NAME.key. Existing files are kept unless you pass --overwrite. To renew a certificate, issue one with
a different --name, then copy the new files over the ones in use.`,
		Example: `  fairlane tls add --dir certs --cluster-name prod --role node --host n4.example.org,10.0.0.14
  fairlane tls add --dir certs --cluster-name prod --role worker --name builders
  fairlane tls add --dir certs --cluster-name prod --for-key volunteer-7`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkDays(days); err != nil {
				return err
			}
			authority, err := certs.ReadAuthority(dir)
			if err != nil {
				return err
			}
			if key != "" {
				if cmd.Flags().Changed("role") || len(hosts) > 0 {
					return usagef("--for-key: the API key determines the certificate's permissions, so omit --role and --host")
				}
				role, name = certs.RoleKey+key, cmp.Or(name, key)
			}
			if name == "" && len(hosts) > 0 {
				name = hosts[0]
			}
			if name == "" {
				name = role
			}
			party := certs.Party{Name: fileName(name), Role: role, Hosts: hosts, Overwrite: overwrite}
			return issue(a, authority, dir, cmp.Or(out, dir), cluster, party, days)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&dir, "dir", "certs", "`directory` that contains ca.pem and ca.key")
	flags.StringVar(&out, "out", "", "`directory` for the new files (default: --dir)")
	flags.BoolVar(&overwrite, "overwrite", false, "replace an existing certificate and private key of the same name")
	flags.StringVar(&cluster, "cluster-name", "fairlane", "`name` of the cluster, which must match --cluster-name of fairlane server")
	flags.StringVar(&role, "role", certs.RoleNode, "`role` of the certificate: "+strings.Join(certs.Roles, ", "))
	flags.StringVar(&key, "for-key", "", "`name` of an API key; the certificate has that key's permissions until the key is revoked")
	flags.StringVar(&name, "name", "", "base `name` of the new files (default: the first host, the API key's name, or the role)")
	flags.StringSliceVar(&hosts, "host", nil, "host `names` and IP addresses of the node; required for the node role")
	flags.IntVar(&days, "days", 365, "number of days for which the certificate is valid, up to 3650")
	return cmd
}

func newTLSShowCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "show FILE", Short: "Show a certificate's subject, roles, hosts and expiry", Args: cobra.ExactArgs(1),
		Long: `Show the first certificate in FILE. It stops working when any certificate authority (CA) in its chain
expires, so the expiry also covers the intermediate CAs in FILE, and the CA that verifies it in
--tls-ca or, without that flag, in the ca.pem next to FILE.`,
		RunE: func(_ *cobra.Command, args []string) error {
			chain, err := tlsfiles.ReadCertificates(args[0])
			if err != nil {
				return err
			}
			cert := chain[0]
			expiry, caFile := expiryOf(chain, cmp.Or(a.tls.CA, filepath.Join(filepath.Dir(args[0]), "ca.pem")))
			shown := shownCertificate{
				Subject: cert.Subject.CommonName, Issuer: cert.Issuer.CommonName, Authority: cert.IsCA, Hosts: cert.DNSNames,
				NotBefore: cert.NotBefore.UTC(), NotAfter: cert.NotAfter.UTC(), Expired: time.Now().After(expiry.At),
				ChainNotAfter: expiry.At.UTC(), ExpiringCA: expiry.CA, CAFile: caFile,
			}
			for _, ip := range cert.IPAddresses {
				shown.Hosts = append(shown.Hosts, ip.String())
			}
			for _, uri := range cert.URIs {
				shown.Roles = append(shown.Roles, uri.String())
			}
			return a.printJSON(shown, shown.table)
		},
	}
}

// expiryOf returns the expiry of a certificate's chain, and caFile if a CA in it is part of that chain.
func expiryOf(chain []*x509.Certificate, caFile string) (tlsfiles.Expiry, string) {
	if roots, err := tlsfiles.ReadCertificates(caFile); err == nil {
		if expiry, ok := tlsfiles.FindExpiry(chain, roots); ok {
			return expiry, caFile
		}
	}
	for last := len(chain) - 1; last > 0; last-- {
		if expiry, ok := tlsfiles.FindExpiry(chain, chain[last:last+1]); ok {
			return expiry, ""
		}
	}
	return tlsfiles.Expiry{At: chain[0].NotAfter}, ""
}

type shownCertificate struct {
	Subject   string    `json:"subject"`
	Issuer    string    `json:"issuer"`
	Authority bool      `json:"authority"`
	Roles     []string  `json:"roles"`
	Hosts     []string  `json:"hosts"`
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	Expired   bool      `json:"expired"` // by ChainNotAfter

	ChainNotAfter time.Time `json:"chain_not_after"`
	ExpiringCA    string    `json:"expiring_ca"`
	CAFile        string    `json:"ca_file"`
}

func (c shownCertificate) table(w io.Writer) {
	row(w, "subject", c.Subject)
	row(w, "issuer", c.Issuer)
	row(w, "authority", c.Authority)
	row(w, "roles", strings.Join(c.Roles, " "))
	row(w, "hosts", strings.Join(c.Hosts, " "))
	row(w, "not before", c.NotBefore.Format(time.RFC3339))
	left := fmt.Sprintf("%d days left", int(time.Until(c.ChainNotAfter)/day))
	if c.Expired {
		left = "expired"
	}
	if c.ExpiringCA == "" {
		row(w, "not after", c.NotAfter.Format(time.RFC3339)+" ("+left+")")
	} else {
		row(w, "not after", c.NotAfter.Format(time.RFC3339))
		row(w, "chain expires", fmt.Sprintf("%s (%s), with the CA %q", c.ChainNotAfter.Format(time.RFC3339), left, c.ExpiringCA))
	}
	if c.CAFile != "" || !c.Authority {
		row(w, "CA file", cmp.Or(c.CAFile, "none that verifies it; pass --tls-ca to include the CA's expiry"))
	}
}

// issue writes a certificate to dir. caDir is the directory of the authority.
func issue(a *app, authority *certs.Authority, caDir, dir, cluster string, p certs.Party, days int) error {
	p.For = time.Duration(days) * day
	if err := authority.Issue(dir, cluster, p); err != nil {
		return err
	}
	path := filepath.Join(dir, p.Name+".pem")
	chain, err := tlsfiles.ReadCertificates(path)
	if err != nil {
		return err
	}
	valid := fmt.Sprintf("valid for %d days", days)
	// The margin is for tls init, whose CA can be a moment older than certificates of the same lifetime.
	if expiry, _ := expiryOf(chain, filepath.Join(caDir, "ca.pem")); chain[0].NotAfter.Sub(expiry.At) > time.Hour {
		valid = fmt.Sprintf("valid only until %s, when its CA expires: renew or replace the CA (docs/howto/own-ca.md)", expiry.At.UTC().Format(time.RFC3339))
	}
	_, err = fmt.Fprintf(a.out, "%s: %s certificate for cluster %s, %s\n", path, p.Role, cluster, valid)
	return err
}

func checkDays(days int) error {
	if days < 1 || days > 10*365 {
		return usagef("--days %d: expected 1 to %d", days, 10*365)
	}
	return nil
}

// fileName of a host: an IPv6 address has colons.
func fileName(host string) string { return strings.ReplaceAll(host, ":", "-") }

func usageError(err error) error { return &exitError{exitUsage, err} }
