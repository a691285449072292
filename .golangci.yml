version: "2"
linters:
  default: none
  enable:
    - asciicheck
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - fatcontext
    - govet
    - ineffassign
    - misspell
    - nolintlint
    - staticcheck
    - unconvert
    - unused
    - usetesting
    - wastedassign
  settings:
    errcheck:
      exclude-functions:
        - (*github.com/quic-go/quic-go.Conn).CloseWithError
        - (net.Conn).SetDeadline
        - (net.Conn).Close
        - (*os.File).Close
        - (io.Closer).Close
        - (*github.com/trunkline/trunkline/client.Client).Close
        - (*github.com/trunkline/trunkline/client.Watcher).Close
        - (*github.com/trunkline/trunkline/client.ObjectReader).Close
        - fmt.Fprintln
        - fmt.Fprintf
    nolintlint:
      require-explanation: true
      require-specific: true
    misspell:
      locale: UK
      ignore-rules: [color, finalize, levle, mosquitto]
    staticcheck:
      checks: [all, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -QF1001, -QF1008]
    # The import graph is the architecture drawing (docs/architecture.md). architecture_test.go checks the same with go list.
    depguard:
      rules:
        protocol:
          files: ["**/protocol/**"]
          deny:
            - {pkg: github.com/trunkline/trunkline/broker, desc: protocol imports nothing of ours}
            - {pkg: github.com/trunkline/trunkline/client, desc: protocol imports nothing of ours}
            - {pkg: github.com/trunkline/trunkline/bench, desc: protocol imports nothing of ours}
        client:
          files: ["**/client/**"]
          deny:
            - {pkg: github.com/trunkline/trunkline/broker, desc: the SDK never imports the broker}
        raft:
          files: ["!**/broker/internal/raft/raftnode/**", "!**/broker/internal/raft/raftnet/**", "!**/broker/internal/replica/fsm/**", "!**/broker/internal/cluster/meta/**", "!**/broker/internal/raft/journal/**", "!$test"]
          deny:
            - {pkg: github.com/lni/dragonboat, desc: "only raftnode, raftnet, fsm, meta and journal know Dragonboat"}
        quic:
          files: ["!**/broker/internal/transport/**", "!**/client/internal/**", "!**/internal/pathmtu/**", "!**/bench/hostile/**", "!**/bench/chaos/keyvalue/**", "!$test"]
          deny:
            - {pkg: github.com/quic-go/quic-go, desc: "only transport, pathmtu and client/internal know QUIC, and the harnesses that must be able to break the rules that the SDK keeps"}
  exclusions:
    rules:
      - path: _test\.go
        linters: [errcheck, bodyclose]
