# The certificates of quorate.yaml, for clusters with cert-manager: a CA for this namespace, and the secrets
# quorate-server and quorate-client, which cert-manager renews. Replace `default` in the names with your namespace.
#
# Without cert-manager, `quoratectl cert init --kubernetes=default` creates the same secrets as files.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: quorate-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: quorate-ca
spec:
  secretName: quorate-ca
  isCA: true
  commonName: quorate-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: quorate-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: quorate
spec:
  ca: {secretName: quorate-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: quorate-server
spec:
  secretName: quorate-server
  commonName: quorate-server
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  # Members recognize each other by the first name, so no client certificate may have it.
  dnsNames:
    - quorate-0.quorate
    - quorate-1.quorate
    - quorate-2.quorate
    - quorate-client
    - quorate-client.default.svc
    - quorate-client.default.svc.cluster.local
    - localhost
  ipAddresses: [127.0.0.1]
  issuerRef: {name: quorate}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: quorate-client
spec:
  secretName: quorate-client
  # With authentication enabled, this is the name of the user.
  commonName: root
  # A certificate with `server auth`, or without any extended usage, could be mistaken for that of a member.
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: quorate}
