// The verdict: the checks of etcd's tlsutil.NewCertPool and of crypto/tls on a peer's certificates.

package main

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"math"
	"slices"
	"time"
)

// rsaBitsMax is the largest RSA key that crypto/tls takes from a peer.
const rsaBitsMax = 8192

type verdict struct {
	Error      string `json:"error"`
	Stage      string `json:"stage"`
	CommonName string `json:"common_name"`
	Weak       bool   `json:"weak"`
	ValidFrom  int64  `json:"valid_from"`
	ValidUntil int64  `json:"valid_until"`
}

func judge(r record) verdict {
	options := x509.VerifyOptions{
		Roots:         x509.NewCertPool(),
		Intermediates: x509.NewCertPool(),
		CurrentTime:   time.Unix(r.Now, 0).UTC(),
		DNSName:       r.Host,
	}
	if r.Role == "client" {
		options.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	}
	for _, der := range r.Roots {
		root, err := x509.ParseCertificate(der)
		if err != nil {
			return verdict{Stage: "bundle", Error: err.Error()}
		}
		options.Roots.AddCert(root)
	}
	sent, err := parseSent(r.Chain)
	if err != nil {
		return verdict{Stage: "parse", Error: err.Error()}
	}
	for _, c := range sent[1:] {
		options.Intermediates.AddCert(c)
	}
	chains, err := sent[0].Verify(options)
	if err != nil {
		return verdict{Stage: "verify", Error: err.Error()}
	}
	v := verdict{CommonName: sent[0].Subject.CommonName, Weak: true, ValidFrom: math.MaxInt64, ValidUntil: math.MinInt64}
	for _, chain := range chains {
		from, until := int64(math.MinInt64), int64(math.MaxInt64)
		for _, c := range chain {
			from, until = max(from, c.NotBefore.Unix()), min(until, c.NotAfter.Unix())
		}
		v.ValidFrom, v.ValidUntil = min(v.ValidFrom, from), max(v.ValidUntil, until)
		v.Weak = v.Weak && slices.ContainsFunc(chain, hasWeakKey)
	}
	return v
}

// parseSent parses a peer's certificates and checks their keys. crypto/tls checks the kind of the leaf's key after
// Verify; the order changes only which error is reported.
func parseSent(chain [][]byte) ([]*x509.Certificate, error) {
	var sent []*x509.Certificate
	for _, der := range chain {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		if key, ok := c.PublicKey.(*rsa.PublicKey); ok && key.N.BitLen() > rsaBitsMax {
			return nil, fmt.Errorf("tls: peer sent certificate containing RSA key larger than %d bits", rsaBitsMax)
		}
		sent = append(sent, c)
	}
	switch key := sent[0].PublicKey.(type) {
	case *rsa.PublicKey, *ecdsa.PublicKey, ed25519.PublicKey:
		return sent, nil
	default:
		return nil, fmt.Errorf("tls: peer's certificate contains an unsupported type of public key: %T", key)
	}
}

func hasWeakKey(c *x509.Certificate) bool {
	key, ok := c.PublicKey.(*rsa.PublicKey)
	return ok && key.N.BitLen() < 2048
}
