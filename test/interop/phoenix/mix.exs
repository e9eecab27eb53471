defmodule Tsunagi.RealPhoenix do
  use Mix.Project

  # The libraries that interop tests run against. PHOENIX_PUBSUB chooses another version of Phoenix.PubSub, such as "~> 2.1.0".
  def project do
    [
      app: :real_phoenix,
      version: "0.0.0",
      elixir: "~> 1.14",
      deps: [
        {:phoenix_pubsub, System.get_env("PHOENIX_PUBSUB", "~> 2.2")},
        {:libcluster, "~> 3.5"},
        {:ecto, "~> 3.10"},
        {:opentelemetry, "~> 1.5"}
      ]
    ]
  end
end
