package chaos

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/bench/chaos/devices"
	"github.com/trunkline/trunkline/bench/chaos/fault"
)

// mqttScenarios returns the scenarios that run the MQTT workload beside a light load of messages.
func mqttScenarios(all []fault.Scenario) (variants []fault.Scenario) {
	for _, name := range []string{"leader", "stop-leader", "partition-leader", "sigkill-all", "powercut-all", "roll", "grow-shrink-kill"} {
		s := all[slices.IndexFunc(all, func(s fault.Scenario) bool { return s.Name == name })]
		s.Name, s.MQTT, s.Pace, s.Doc = "mqtt-"+name, true, devices.Pace, "like "+name+", with MQTT devices and few messages"
		s.Wait = fault.Seconds(3, 5) // so that devices return to the previous victim, and some disconnect undisturbed
		s.Limit = fault.Limit{}      // few messages are too far apart to measure pauses
		if name == "stop-leader" {
			s.Hold = fault.Seconds(5, 7) // so that many devices leave the victim, which still has their leases when it resumes
		}
		s.Maintenance = name == "roll" || s.Has(fault.Members)
		variants = append(variants, s)
		if s.Target == fault.Leader {
			s.Name, s.Target = strings.Replace(s.Name, "leader", "coordinator", 1), fault.SessionCoordinator
			s.Doc = "like mqtt-" + name + ", but the victim is a coordinator of sessions"
			variants = append(variants, s)
		}
	}
	return variants
}

// usesMQTT reports whether one of the rows needs the MQTT workload.
func (o *Options) usesMQTT() bool {
	return len(those(o.Rows, func(r *fault.Scenario) bool { return r.MQTT })) > 0
}

// printDevices summarises the MQTT workload, if the run had one.
func (r *Result) printDevices(w io.Writer) {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(r.Checks)) {
		if check, ok := strings.CutPrefix(name, devices.Name+" "); ok {
			parts = append(parts, fmt.Sprintf("%s %d", check, r.Checks[name].Checked))
		}
	}
	if len(parts) > 0 {
		fmt.Fprintf(w, "MQTT: checked %s", strings.Join(parts, ", "))
		r.printCounts(w, devices.Name+"_")
	}
}
