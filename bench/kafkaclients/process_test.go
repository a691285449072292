package kafkaclients

import (
	"path/filepath"
	"strings"

	"github.com/trunkline/trunkline/bench/programtest"
)

// java returns the command for a main class on one of the class paths of java/pom.xml. It favours a quick start.
func java(classPath, class string) []string {
	return []string{
		"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-Xmx256m", "-Dlog4j2.configurationFile=java/log4j2.properties",
		"-cp", filepath.Join(installed, "classes") + ":" + filepath.Join(installed, classPath, "*"), class,
	}
}

func python(script string) []string { return programtest.Python(installed, script) }

type process = programtest.Process

func (s *session) start(input string, program []string, args ...string) *process {
	s.Helper()
	return programtest.Start(s.T, strings.NewReader(input), program, args...)
}

func (s *session) run(input string, program []string, args ...string) []string {
	s.Helper()
	return programtest.Run(s.T, input, program, args...)
}
