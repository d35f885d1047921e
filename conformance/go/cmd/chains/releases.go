// The cases on which releases of Go disagree.

package main

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net/netip"
	"slices"
	"strings"
)

// isComparable reports whether Go 1.27 has the rules that crates/x509 has for this case. Those are the rules of
// Go 1.26.8, and that of Go 1.27 for the host bits of IP constraints.
func isComparable(r record) bool {
	host, _ := netip.ParseAddr(strings.Trim(r.Host, "[]"))
	isRespelled := host.IsValid() && r.Error != "" && host.Unmap().String() != r.Host
	hasSecondAt := strings.Contains(r.Error, "rfc822Name") && strings.Count(r.Error, "@") > 1
	isMapped := strings.Contains(r.Error, "IPv4-mapped")
	return host.Zone() == "" && !isRespelled && !hasSecondAt && !isMapped && !anyCertificate(r, hasNonText)
}

func anyCertificate(r record, has func(*x509.Certificate) bool) bool {
	return slices.ContainsFunc(slices.Concat(r.Roots, r.Chain), func(der []byte) bool {
		c, err := x509.ParseCertificate(der)
		return err == nil && has(c)
	})
}

// hasNonText reports whether the subject or the issuer has an attribute that is no string.
func hasNonText(c *x509.Certificate) bool {
	return slices.ContainsFunc(slices.Concat(c.Subject.Names, c.Issuer.Names), func(a pkix.AttributeTypeAndValue) bool {
		_, isText := a.Value.(string)
		return !isText
	})
}
