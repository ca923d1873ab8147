package main

import (
	"crypto/tls"
	"crypto/x509"
	"os"

	"alluvium/clients/program"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// security returns the options for SASL_SSL if the environment names a mechanism.
func security() []kgo.Opt {
	name, isSet := os.LookupEnv("SASL_MECHANISM")
	if !isSet {
		return nil
	}
	user, password := os.Getenv("SASL_USERNAME"), os.Getenv("SASL_PASSWORD")
	mechanisms := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: user, Pass: password}.AsMechanism(),
		"SCRAM-SHA-256": scram.Auth{User: user, Pass: password}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: user, Pass: password}.AsSha512Mechanism(),
	}
	authority, err := os.ReadFile(os.Getenv("SSL_CA_LOCATION"))
	program.Must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return []kgo.Opt{kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(mechanisms[name])}
}
