// Package certificates reads what tests/certificates made.
package certificates

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
)

// Client is what a client needs that trusts ca.crt and shows client.crt.
func Client(folder string) (*tls.Config, error) {
	authority, err := os.ReadFile(filepath.Join(folder, "ca.crt"))
	if err != nil {
		return nil, err
	}
	own, err := tls.LoadX509KeyPair(filepath.Join(folder, "client.crt"), filepath.Join(folder, "client.key"))
	if err != nil {
		return nil, err
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	return &tls.Config{RootCAs: trusted, Certificates: []tls.Certificate{own}, ClientSessionCache: tls.NewLRUClientSessionCache(0)}, nil
}
